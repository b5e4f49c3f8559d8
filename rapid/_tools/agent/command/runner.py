"""Runs a command for each item that a member owns, until the command exits or a signal arrives."""

import asyncio
import errno
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial

from rapid._base.system.unix import signal
from rapid._features.work.shards import shards
from rapid._features.work.singleton import singleton
from rapid._member.runtime.services import services_of
from rapid._tools.agent.command.guarded import TERMINATE_BEFORE, GuardedCommand
lazy from rapid._member.runtime.services.lease import Lease
lazy from rapid.cluster import Cluster
lazy from rapid.views.token import FencingToken

HANDOFF_MARGIN = 2.0
"""Seconds that a hand-off lasts beyond the grace period, so that the guard's SIGKILL ends it."""

type Shard = str | int


class CommandRunner:
    """Runs a command as a singleton, or once for each shard.

    Args:
        cluster: The member.
        name: The name of the work; members with the same name share it.
        names: The shards, their number, or None for a singleton.
        command: The program and its arguments.
        environment: The environment of the command, to which the token and the shard are added.
        grace: Seconds that the command has to end when it is stopped on purpose.
        say: Prints a line for the operator.
        ignored: The signals that the command ignores at its start.
        oldest: Whether a singleton runs on the oldest member.
    """

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        names: Sequence[str] | int | None,
        command: Sequence[str],
        environment: Mapping[str, str],
        grace: float,
        say: Callable[[str], None],
        ignored: Sequence[int] = (),
        *,
        oldest: bool = False,
    ) -> None:
        self.status = 0
        """The exit status: that of the command, as a shell reports it."""
        self.finished = asyncio.Event()
        """Set when a command has exited by itself or could not start, and by :meth:`stop`."""
        self._exited = False
        """Whether a command has exited by itself. The other commands' exit statuses are then ignored."""
        self._cluster = cluster
        self._name = name
        self._command = command
        self._environment = environment
        self._grace = grace
        self._say = say
        self._ignored = ignored
        self._signalled = False
        self._running: dict[Shard | None, GuardedCommand] = {}
        timeout = grace + HANDOFF_MARGIN
        self.context: AbstractAsyncContextManager[object]
        """The context of exclusive work; commands run while it is entered."""
        if names is None:
            run, drain = partial(self._run, None), partial(self._drain, None)
            self.context = singleton(
                cluster, run, name=name, drain=drain, handoff_timeout=timeout, oldest=oldest
            )
        else:
            self.context = shards(
                cluster, names, self._run, name=name, drain=self._drain, handoff_timeout=timeout
            )

    def send_signal(self, number: int) -> None:
        """Pass a signal on to all commands."""
        for command in self._running.values():
            command.send_signal(number)

    def stop(self, number: int) -> None:
        """End all commands with this signal and start no more. A second call kills them."""
        # not `finished`: a supervisor's signal may end one command before this process handles its own
        if self._signalled:
            self.send_signal(signal.SIGKILL)
        self._signalled = True
        self._finish(number)

    def _finish(self, number: int) -> None:
        self.finished.set()
        for command in self._running.values():
            command.stop(number, relayed=True)

    async def _run(self, shard: Shard | None, token: FencingToken) -> None:
        # during a rollout, members hold the shortest lease that any of them has set
        lease, durations = self._cluster.lease, services_of(self._cluster).lease.durations
        while not self.finished.is_set():
            if lease.remaining <= TERMINATE_BEFORE * durations.held:
                await lease.renewed()
                continue
            command = await self._run_once(shard, token, lease, lambda: durations.held)
            if command.stopping:
                return

    async def _drain(self, shard: Shard | None, token: FencingToken) -> None:
        if (command := self._running.get(shard)) is not None:
            command.stop()
            await command.ended.wait()

    async def _run_once(
        self, shard: Shard | None, token: FencingToken, lease: Lease, duration: Callable[[], float]
    ) -> GuardedCommand:
        label = self._name if shard is None else f"shard {shard} of {self._name}"
        environment = {**self._environment, "RAPID_TOKEN": str(token)}
        if shard is not None:
            environment["RAPID_SHARD"] = str(shard)
        command = self._running[shard] = GuardedCommand(
            self._command,
            environment,
            duration(),
            self._grace,
            lambda pid: self._say(f"started {label} as process {pid} with token {token}"),
            self._ignored,
        )
        command.extend(lease.expires_at)
        renewing = asyncio.create_task(_pass_on_renewals(lease, duration, command))
        try:
            await command.ended.wait()
        finally:
            # returning releases the item to its next owner, so no cancellation may cut this wait short
            while not command.ended.is_set():
                command.stop()
                with suppress(asyncio.CancelledError):
                    await command.ended.wait()
            renewing.cancel()
            del self._running[shard]
            self._record_end(label, command)
        return command

    def _record_end(self, label: str, command: GuardedCommand) -> None:
        code = command.returncode
        if command.errno is not None:
            self._say(f"cannot start {self._command[0]!r}: {os.strerror(command.errno)}")
            status = start_failure_status(command.errno)
        elif command.expired:
            self._say(f"stopped {label}: its lease was not renewed")
            return
        elif code is None:
            self._say(f"killed {label}: its guard process ended unexpectedly")
            status = 1
        else:
            how = f"exited with status {code}" if code >= 0 else f"was ended by signal {-code}"
            self._say(f"{label} {how}")
            if command.stopping and not self.finished.is_set():
                return  # the item moves to another member, and this member stands by
            status = code if code >= 0 else 128 - code
        if not self.finished.is_set():
            self.status, self._exited = status, True
            self._finish(signal.SIGTERM)
        elif not self._exited:
            self.status = self.status or status


def start_failure_status(number: int) -> int:
    """Return a shell's exit status for a command that failed to start with this ``errno``."""
    return 127 if number == errno.ENOENT else 126


async def _pass_on_renewals(lease: Lease, duration: Callable[[], float], command: GuardedCommand) -> None:
    while True:
        # a longer duration applies only once such a lease was granted
        command.lease = min(duration(), max(command.lease, 2 * lease.remaining))
        command.extend(lease.expires_at)
        await lease.renewed()
