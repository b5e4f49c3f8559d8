"""A tooz driver for URLs such as ``rapid://10.0.0.1:7400,10.0.0.2:7400?listen=10.0.0.9:0``.

Run three voters with ``python -m rapid_tooz LISTEN SEED...``. Give each of them all three addresses as seeds,
or a voter that restarts can found a second cluster, which grants the same locks.

Each process that uses the driver joins the voters as one member without a vote. Locks and leaderships are
Rapid's locks; tooz cannot cancel a holder, so call ``is_still_owner()`` before a step that cannot be undone.
Every process knows the groups, while a membership is kept by its own process and ends with it. Capabilities
must fit into JSON.

The only option is ``listen``. Between hosts, give all processes the same ``RAPID_SECRET``.
"""

import atexit
import functools
import hashlib
import json
import logging
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AbstractContextManager, ExitStack, suppress
from difflib import get_close_matches
from multiprocessing.util import Finalize
from typing import Any

import tooz
from tooz import coordination, locking, utils

import rapid
from rapid import blocking

TIMEOUT = 30.0
LEASE = 10.0
"""Longer than the default, because a holder that cannot be cancelled should outlast a short stall."""
READERS = 2**31
"""The limit of a shared lock. An exclusive one has the limit 1."""


def to_text(name: bytes | str) -> str:
    return (name.encode() if isinstance(name, str) else name).decode("latin-1")


def to_bytes(text: str) -> bytes:
    return text.encode("latin-1")


def lock_name(kind: str, name: bytes | str) -> str:
    text = to_text(name)
    return f"{kind}:{text}" if len(text) <= 100 else f"{kind}#{hashlib.sha256(to_bytes(text)).hexdigest()}"


def read_listen(options: dict[str, Any]) -> str:
    """Return the address to listen on. Refuse a misspelling of it, and warn of other options."""
    for name in sorted(options.keys() - {"listen"}):
        if get_close_matches(name.lower(), ["listen"], cutoff=0.7) or "listen" in name.lower():
            raise tooz.ToozError(f"unknown option {name!r}; did you mean 'listen'?")
        # applications pass options such as timeout to every driver
        logging.getLogger(__name__).warning("the option %r is ignored; the only option is 'listen'", name)
    return str(options.get("listen", "127.0.0.1:0"))


class Process:
    """The member of this process, and its part of the groups."""

    def __init__(self, listen: str, seeds: list[str], *, votes: bool) -> None:
        self.groups: dict[str, dict[str, Any]] = {}
        """For each group, the capabilities of the members that have joined through this process."""
        self.leaders: dict[str, tuple[str, Lock]] = {}
        self.holds: dict[ExitStack, None] = {}
        self._changing = threading.Lock()
        settings = rapid.Settings.lan(join_timeout=TIMEOUT, lease=LEASE)
        cluster = blocking.Cluster(listen, seeds=seeds, votes=votes, settings=settings)
        with ExitStack() as stack:
            stack.enter_context(cluster)
            self.locks = stack.enter_context(blocking.locks(cluster, "tooz"))
            self._peers = stack.enter_context(blocking.messages(cluster, "tooz", self._answer))
            for group in self.list_groups():
                self.groups.setdefault(group, {})
            self._blocks = stack.pop_all()
        # Leave in order, or a new grantor would outwait this process's lease. A child of multiprocessing ends
        # its members before atexit's functions run.
        atexit.register(self._close)
        Finalize(None, self._close, exitpriority=0)

    def _close(self) -> None:
        for hold in list(self.holds):  # the block of locks would wait for them
            with suppress(rapid.LeaseLost):
                hold.close()
        self._blocks.close()

    def ask(self, *request: Any) -> list[Any]:
        """Return every process's answer. Requests can be repeated, so this outlasts a failed process."""
        deadline = time.monotonic() + TIMEOUT
        while True:
            answers = self._peers.gather(json.dumps(request).encode()).values()
            if not (errors := [answer for answer in answers if not isinstance(answer, bytes)]):
                return [json.loads(answer) for answer in answers if isinstance(answer, bytes)]
            if time.monotonic() > deadline:
                raise coordination.ToozConnectionError(str(errors[0]))
            time.sleep(0.1)

    def list_groups(self) -> list[str]:
        return sorted({group for groups in self.ask("groups") for group in groups})

    def _answer(self, sender: rapid.Member, payload: bytes) -> bytes:
        answer: Any = None
        with self._changing:
            match json.loads(payload):
                case ["groups"]:
                    answer = list(self.groups)
                case ["members", group]:
                    answer = self.groups.get(group)
                case ["create", group]:
                    self.groups.setdefault(group, {})
                case ["delete", group]:
                    self.groups.pop(group, None)
                case ["leave", group, member]:
                    self.groups.get(group, {}).pop(member, None)
                case ["update", group, member, capabilities] if member in self.groups.get(group, {}):
                    self.groups[group][member] = capabilities
                case ["leader", group] if (led := self.leaders.get(group)) and led[1].is_still_owner():
                    answer = led[0]
            return json.dumps(answer).encode()

    def join(self, group: str, member: str, capabilities: Any) -> None:
        with self._changing:
            self.groups.setdefault(group, {})[member] = json.loads(json.dumps(capabilities))


class Lock(locking.Lock):
    def __init__(self, name: bytes, process: Process, kind: str = "lock") -> None:
        super().__init__(name)
        self._process, self._key = process, lock_name(kind, name)
        self._holds: list[tuple[ExitStack, rapid.HeldLock]] = []

    def acquire(self, blocking: bool = True, shared: bool = False, timeout: float | None = None) -> bool:
        waits, seconds = utils.convert_blocking(blocking, timeout)
        request = self._process.locks.hold(
            self._key, timeout=seconds if waits else 0, limit=READERS if shared else 1
        )
        stack = ExitStack()
        try:
            self._holds.append((stack, stack.enter_context(request)))
        except rapid.WaitTimeout:
            return False
        except rapid.RapidError as error:
            raise tooz.ToozError(str(error)) from error
        self._process.holds[stack] = None
        return True

    def release(self) -> bool:
        if not self._holds:
            return False
        stack, _ = self._holds.pop()
        del self._process.holds[stack]
        try:
            stack.close()
        except rapid.LeaseLost:
            return False
        return True

    def is_still_owner(self) -> bool:
        return any(not held.stop.is_set() for _, held in self._holds)


def as_result(method: Callable[..., Any]) -> Callable[..., Any]:
    """Make a method return its outcome as tooz's result, which raises in ``get()``."""

    @functools.wraps(method)
    def call(*arguments: Any, **options: Any) -> Any:
        future: Future[Any] = Future()
        try:
            future.set_result(method(*arguments, **options))
        except tooz.ToozError as error:
            future.set_exception(error)
        except rapid.RapidError as error:
            future.set_exception(coordination.ToozConnectionError(str(error)))
        return coordination.CoordinatorResult(future)

    return call


_processes: dict[str, Process] = {}
_starting = threading.Lock()


class Driver(coordination.CoordinationDriverCachedRunWatchers):
    CHARACTERISTICS = (
        coordination.Characteristics.DISTRIBUTED_ACROSS_THREADS,
        coordination.Characteristics.DISTRIBUTED_ACROSS_PROCESSES,
        coordination.Characteristics.DISTRIBUTED_ACROSS_HOSTS,
        coordination.Characteristics.NON_TIMEOUT_BASED,
    )

    def __init__(self, member_id: bytes, parsed_url: Any, options: dict[str, Any]) -> None:
        super().__init__(member_id, parsed_url, options)
        self._seeds, self._me = parsed_url.netloc, to_text(member_id)
        self._listen = read_listen(utils.collapse(options))
        self._led: dict[bytes, Lock] = {}

    def _start(self) -> None:
        with _starting:
            if self._seeds not in _processes:
                try:
                    _processes[self._seeds] = Process(self._listen, self._seeds.split(","), votes=False)
                except rapid.RapidError as error:
                    raise coordination.ToozConnectionError(str(error)) from error
        self._process = _processes[self._seeds]

    def _stop(self) -> None:
        for group_id in list(self._led):
            self.stand_down_group_leader(group_id)

    def get_lock(self, name: bytes) -> Lock:
        return Lock(name, self._process)

    # groups

    def _change(self, group_id: bytes) -> AbstractContextManager[object]:
        return self._process.locks.hold(lock_name("group", group_id), timeout=TIMEOUT)

    def _read_members(self, group_id: bytes) -> dict[bytes, Any]:
        parts = [part for part in self._process.ask("members", to_text(group_id)) if part is not None]
        if not parts:
            raise coordination.GroupNotCreated(group_id)
        return {to_bytes(member): value for part in parts for member, value in part.items()}

    def _read_member(self, group_id: bytes, member_id: bytes) -> Any:
        try:
            return self._read_members(group_id)[to_bytes(to_text(member_id))]
        except KeyError:
            raise coordination.MemberNotJoined(group_id, member_id) from None

    @as_result
    def create_group(self, group_id: bytes) -> None:
        with self._change(group_id):
            if any(part is not None for part in self._process.ask("members", to_text(group_id))):
                raise coordination.GroupAlreadyExist(group_id)
            self._process.ask("create", to_text(group_id))

    @as_result
    def delete_group(self, group_id: bytes) -> None:
        with self._change(group_id):
            if self._read_members(group_id):
                raise coordination.GroupNotEmpty(group_id)
            self._process.ask("delete", to_text(group_id))

    @as_result
    def join_group(self, group_id: bytes, capabilities: Any = None) -> None:
        with self._change(group_id):
            if to_bytes(self._me) in self._read_members(group_id):
                raise coordination.MemberAlreadyExist(group_id, self._member_id)
            self._process.join(to_text(group_id), self._me, capabilities)
        self._joined_groups.add(group_id)

    @as_result
    def leave_group(self, group_id: bytes) -> None:
        with self._change(group_id):
            self._read_member(group_id, self._member_id)
            self._process.ask("leave", to_text(group_id), self._me)
        self._joined_groups.discard(group_id)

    @as_result
    def update_capabilities(self, group_id: bytes, capabilities: Any) -> None:
        self._read_member(group_id, self._member_id)
        self._process.ask("update", to_text(group_id), self._me, capabilities)

    @as_result
    def get_groups(self) -> list[bytes]:
        return list(map(to_bytes, self._process.list_groups()))

    @as_result
    def get_members(self, group_id: bytes) -> set[bytes]:
        return set(self._read_members(group_id))

    @as_result
    def get_members_with_capabilities(self, group_id: bytes) -> dict[bytes, Any]:
        return self._read_members(group_id)

    @as_result
    def get_member_capabilities(self, group_id: bytes, member_id: bytes) -> Any:
        return self._read_member(group_id, member_id)

    @as_result
    def get_member_info(self, group_id: bytes, member_id: bytes) -> dict[str, Any]:
        return {"capabilities": self._read_member(group_id, member_id)}

    # leaders

    @as_result
    def get_leader(self, group_id: bytes) -> bytes | None:
        leaders = self._process.ask("leader", to_text(group_id))
        return next((to_bytes(leader) for leader in leaders if leader is not None), None)

    def stand_down_group_leader(self, group_id: bytes) -> bool:
        if (lock := self._led.pop(group_id, None)) is None:
            return False
        self._process.leaders.pop(to_text(group_id), None)
        return lock.release()

    def run_elect_coordinator(self) -> None:
        for group_id in [group_id for group_id, lock in self._led.items() if not lock.is_still_owner()]:
            self.stand_down_group_leader(group_id)
        for group_id, hooks in list(self._hooks_elected_leader.items()):
            lock = Lock(group_id, self._process, "leader")
            if group_id not in self._led and lock.acquire(blocking=False):
                self._led[group_id] = lock
                self._process.leaders[to_text(group_id)] = self._me, lock
                hooks.run(coordination.LeaderElected(group_id, self._member_id))

    def run_watchers(self, timeout: float | None = None) -> list[Any]:
        results: list[Any] = super().run_watchers(timeout)
        self.run_elect_coordinator()
        return results


if __name__ == "__main__":
    Process(sys.argv[1], sys.argv[2:], votes=True)
    print("ready", flush=True)
    threading.Event().wait()
