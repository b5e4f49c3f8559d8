"""PyTorch's ``RendezvousHandler`` on top of the rounds: stores, exceptions and the member's address."""

from __future__ import annotations

import asyncio
import logging
import socket
import sys
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from datetime import timedelta
from typing import Any, TypeVar

from torch.distributed import PrefixStore, TCPStore
from torch.distributed.elastic import rendezvous as api

import rapid
from rapid.torchrun.options import Options
from rapid.torchrun.rounds import PORT, ClosedError, Group, Rounds

EXIT_BARRIER = "torchelastic/agent/terminal_state/num_members"
"""The key that exists in the store once the workers of a node have finished."""
FEW_VOTERS = (
    "with fewer than 3 voters this job cannot survive a failure; add a 'rapid agent' to its endpoints"
)
Result = TypeVar("Result")


class NotNeededError(api.RendezvousGracefulExitError, api.RendezvousClosedError):  # type: ignore[misc]  # as below
    """The job has ended while this node stood by."""


class Handler(api.RendezvousHandler):  # type: ignore[misc]  # torch is absent when types are checked
    """The handler of one torchrun agent; see ``docs/torchrun.md``."""

    use_agent_store = True

    def __init__(self, given: Any) -> None:
        self._options = Options(given.run_id, given.endpoint, given.min_nodes, given.max_nodes, given.config)
        self._logger = logging.getLogger("rapid")
        if not logging.getLogger().handlers and len(self._logger.handlers) < 2:  # besides the NullHandler
            self._logger.addHandler(handler := logging.StreamHandler())
            handler.setFormatter(logging.Formatter("rapid: %(levelname)s: %(message)s"))
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, name="rapid torchrun", daemon=True).start()
        self._rounds = Rounds(self._run(_bind(self._options, given.local_addr)), self._options)
        self._server: Any = None
        self._store: Any = None
        self._was_not_needed = self._has_warned = False
        self._warn_of_few(max(given.max_nodes, len(self._options.seeds)))

    def get_backend(self) -> str:
        return "rapid"

    def get_run_id(self) -> str:
        return self._options.job

    def next_rendezvous(self) -> Any:
        group = self._run(self._rounds.join(self._open_store, self._meet))
        self._warn_of_few(sum(member.votes for member in self._rounds.cluster.view.members))
        bootstrap = api.RendezvousStoreInfo(*_locate_store(group))
        return api.RendezvousInfo(self._store, group.rank, len(group.members), bootstrap)

    def num_nodes_waiting(self) -> int:
        lost, arrived = self._rounds.count_lost(), self._rounds.count_arrivals()
        if arrived and not lost and (store := self._store) is not None:
            # nodes in the exit barrier take part in no further round; and rank 0 may be frozen
            with suppress(TimeoutError, RuntimeError):
                return 0 if _call_on_thread(lambda: store.check([EXIT_BARRIER])).result(1.0) else arrived
        return lost + arrived

    def is_closed(self) -> bool:
        return self._rounds.is_closed

    def set_closed(self) -> None:
        self._run(self._rounds.close())

    def shutdown(self) -> bool:
        try:
            self._run(self._rounds.leave())
        except api.RendezvousError as error:
            self._logger.warning("the other nodes may not know that the job has ended: %s", error)
            return False
        # after a graceful exit, the launcher of PyTorch 2.13 calls is_failed() on None
        if self._was_not_needed and getattr(sys.exception(), "name", None) == "is_failed":
            raise SystemExit(0)
        return True

    def _warn_of_few(self, voters: int) -> None:
        if voters < 3 and not self._has_warned:
            self._has_warned = True
            self._logger.warning(FEW_VOTERS)

    def _open_store(self) -> int:
        """Replace this node's store, in which the workers of the last round have left their keys."""
        server = TCPStore(self._rounds.cluster.endpoint.host, 0, is_master=True, wait_for_workers=False)
        self._server, self._store = server, None
        return int(server.port)

    async def _meet(self, group: Group) -> None:
        def meet() -> Any:
            timeout = timedelta(seconds=self._options.read_timeout)
            store = PrefixStore(group.name, TCPStore(*_locate_store(group), timeout=timeout))
            if store.add("rapid/arrived", 1) == len(group.members):
                store.set("rapid/complete", "")
            store.wait(["rapid/complete"])
            return store

        self._store = await asyncio.wrap_future(_call_on_thread(meet))

    def _run(self, coroutine: Coroutine[Any, Any, Result]) -> Result:
        future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        try:
            return future.result()
        except ClosedError as closed:
            self._was_not_needed = closed.stood_by
            kind = NotNeededError if closed.stood_by else api.RendezvousClosedError
            raise kind(f"the job {self._options.job!r} has ended") from None
        except TimeoutError:
            raise api.RendezvousTimeoutError(f"timed out: {self._rounds.describe()}") from None
        except (rapid.JoinError, rapid.BindError, rapid.StateError) as error:
            raise api.RendezvousConnectionError(str(error)) from error
        finally:
            future.cancel()  # after a signal


def _locate_store(group: Group) -> tuple[str, int]:
    return group.members[0].endpoint.host, int(group.members[0].metadata[PORT])


def _call_on_thread(call: Callable[[], Result]) -> Future[Result]:
    """Run a call that cannot be interrupted on a thread that the process does not wait for."""

    def run() -> None:
        try:
            future.set_result(call())
        except Exception as error:
            future.set_exception(error)

    future: Future[Result] = Future()
    future.set_running_or_notify_cancel()
    threading.Thread(target=run, daemon=True).start()
    return future


async def _bind(options: Options, local: str | None) -> rapid.Cluster:
    """Create the member on the first address that is free."""
    *preferred, last = _list_addresses(options, local)
    for addresses in preferred:
        with suppress(rapid.BindError):
            await (cluster := rapid.Cluster(**addresses | options.member)).bind()
            return cluster
    await (cluster := rapid.Cluster(**last | options.member)).bind()
    return cluster


def _list_addresses(options: Options, local: str | None) -> list[dict[str, Any]]:
    """Return the defaults of ``listen`` and ``advertise``: this machine's endpoints, their port, any port."""
    given, first = options.member, options.seeds[0]
    advertise = rapid.Endpoint(local, 0) if local else "auto"
    if "listen" in given:
        return [{"advertise": advertise} if given["listen"].startswith(("0.0.0.0:", "[::]:")) else {}]
    port = given.get("advertise", "").rpartition(":")[2]
    last = {"listen": (_wildcard(first.host), int(port) if port.isdigit() else 0), "advertise": advertise}
    if port.isdigit() or not given.get("votes", True):
        return [last]
    own: list[dict[str, Any]] = []
    is_shared = False
    for seed in options.seeds:
        with suppress(OSError), socket.socket(*(found := _resolve(seed.host))[:2]) as probe:
            probe.bind(found[4])
            is_shared = True  # the endpoints' port is for another process of this machine
            if local is None or _resolve(local)[4] == found[4]:
                # a machine may resolve its own name to a loopback address
                host = found[4][0] if seed.host in (found[4][0], "localhost") else _wildcard(found[4][0])
                own.append({"listen": (host, seed.port), "advertise": seed})
    # a voter that returns at the same address lets a cluster recover from the loss of most voters
    usual = [] if is_shared else [last | {"listen": (_wildcard(first.host), first.port)}]
    return [*own, *usual, last]


def _resolve(host: str) -> Any:
    return min(socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM))


def _wildcard(host: str) -> str:
    return "::" if ":" in host else "0.0.0.0"
