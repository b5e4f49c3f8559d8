"""Forms the groups of a job from the members' metadata, without PyTorch.

Nodes are ordered by the view in which they joined, and the first ``max_nodes`` are the candidates. Each takes
a new ticket for each attempt, and proposes the digest of the candidates' tickets as its round. A round is
complete when all candidates propose it. A running node remains a candidate until it is removed, so no other
round completes without it; and a node that is cut off stops when its lease ends.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import random
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from math import inf
from typing import NamedTuple

import rapid
from rapid.torchrun.options import JOB, Options

POLL = 0.05
LEASE_MARGIN = 1.2
"""Leases between a removal and the next round: for clocks that drift, and for torchrun's polling."""
CLOSED, OWNER = "torchrun.closed", "torchrun.owner"
SINCE, TICKET, PORT, ROUND = "torchrun.since", "torchrun.ticket", "torchrun.port", "torchrun.round"


class ClosedError(Exception):
    """The job has ended. ``stood_by`` says that this node was waiting beside a running group."""

    def __init__(self, *, stood_by: bool) -> None:
        self.stood_by = stood_by


class Group(NamedTuple):
    """A complete round: its name, its members by rank, and this node's rank."""

    name: str
    members: list[rapid.Member]
    rank: int


class Rounds:
    """One node's part in the rendezvous. All methods run on one event loop."""

    def __init__(self, cluster: rapid.Cluster, options: Options) -> None:
        self.cluster, self._options = cluster, options
        self.is_closed = False
        self.group: Group | None = None
        self._entry: dict[str, str] = {}
        self._starting: asyncio.Task[None] | None = None
        self._cleanup = ExitStack()
        self._fenced_until = inf
        self._has_run = self._stood_by = False
        self._changed = asyncio.Event()

    async def join(self, open_store: Callable[[], int], meet: Callable[[Group], Awaitable[None]]) -> Group:
        """Wait for the next group. Raises ClosedError, TimeoutError, or an error of the member.

        ``open_store`` returns the port of a new store. ``meet`` returns once all have reached that of rank 0.
        """
        self.group = None
        try:
            async with asyncio.timeout(self._options.join_timeout) as limit:
                await self._start()
                while self.group is None:
                    group = await self._agree(open_store(), limit)
                    self.group = group if await self._meet(group, meet) else None
        except TimeoutError:
            await self._publish({})
            raise
        self._has_run = True
        return self.group

    def count_lost(self) -> int:
        """Return how many nodes have left the running group. Without a lease, all may have."""
        return 0 if self.group is None or self.is_closed else self._count_missing(self.group)

    def count_arrivals(self) -> int:
        """Return how many waiting nodes the running group has room for."""
        size = len(self.group.members) if self.group else 0
        nodes = [node for node in self._list_nodes() if self._is_current(node)]
        return 0 if self.is_closed else max(0, min(len(nodes), self._options.max_nodes) - size)

    def describe(self) -> str:
        """Return what this node may be waiting for."""
        status, options = self.cluster.status, self._options
        nodes = f"sees {len(self._list_nodes())} other nodes for a group of {options.min_nodes} or more"
        return f"this node is {status.state} and {nodes}; {status.reason or 'are the endpoints running?'}"

    async def close(self) -> None:
        """End the job on all nodes. Raises TimeoutError unless the members agree in time."""
        self.is_closed = True
        async with asyncio.timeout(self._options.close_timeout):
            await self._start()
            while not await self._publish({**self._entry, JOB: self._options.job, CLOSED: "true"}):
                await self._pause(1.0)

    async def leave(self) -> None:
        """Leave the cluster. A node of the running group closes the job first; an evicted one may not."""
        try:
            if self.group and (me := self.cluster.me) and self._is_current(me) and self.cluster.lease.valid:
                await self.close()
        finally:
            self._cleanup.close()
            if self._starting is not None:
                self._starting.cancel()
            with suppress(rapid.LeaveTimeout, rapid.StateError):  # all nodes leave at once
                await self.cluster.leave()
            await self.cluster.close()

    async def _start(self) -> None:
        async def start() -> None:
            await self.cluster.start()
            self._cleanup.enter_context(self.cluster.lease)
            self._cleanup.callback(self.cluster.subscribe(self._observe))
            self._observe(rapid.ViewGap(self.cluster.view, 0))

        self._starting = self._starting or asyncio.create_task(start())
        await asyncio.shield(self._starting)

    def _observe(self, change: rapid.Change) -> None:
        self._changed.set()
        if not isinstance(change, rapid.ViewChange | rapid.ViewGap):
            return
        if isinstance(change, rapid.ViewGap) or any(not removal.left for removal in change.removed):
            self._fenced_until = (
                asyncio.get_running_loop().time() + LEASE_MARGIN * self.cluster.settings.lease
            )
        self.is_closed |= any(CLOSED in node.metadata for node in self._list_nodes(change.view))

    async def _agree(self, port: int, limit: asyncio.Timeout) -> Group:
        options, clock = self._options, asyncio.get_running_loop().time
        attempt = {TICKET: f"{random.getrandbits(64):x}", PORT: str(port)}
        proposal = ""
        last_call = clock() if self._has_run else inf  # after a failure, the survivors are known
        while not self.is_closed:
            if not await self._publish({**self._introduce(), **attempt, ROUND: proposal}):
                await self._pause(1.0)
                continue
            nodes = self._list_nodes()
            agreed = [
                node for node in nodes if node.metadata.get(ROUND) == proposal and self._is_current(node)
            ]
            is_complete = proposal.startswith(f"{len(agreed)}-") and self.cluster.me in agreed
            if is_complete and clock() >= self._fenced_until and self.cluster.lease.valid:
                return Group(proposal, agreed, [node.node_id for node in agreed].index(self.cluster.node_id))
            candidates = nodes[: options.max_nodes]
            name = _name_round(candidates)
            rounds = {node.metadata.get(ROUND, "") for node in candidates}
            is_spare = self.cluster.me in nodes[options.max_nodes :]
            self._stood_by = is_spare or (not self._has_run and bool(rounds - {"", name}))
            if is_spare:
                limit.reschedule(clock() + options.join_timeout)
            is_enough = len(nodes) >= options.min_nodes
            last_call = min(last_call, clock() + options.last_call_timeout) if is_enough else inf
            is_due = len(nodes) >= options.max_nodes or name in rounds or clock() >= last_call
            is_free = rounds <= {"", name} and all(map(self._is_current, nodes))
            if is_complete:
                await self._pause(POLL)  # for the leases
            elif name != proposal and (proposal or (is_enough and is_due and is_free and not is_spare)):
                proposal = "" if proposal else name
            else:
                await self._pause(min(1.0, last_call - clock()) if clock() < last_call else 1.0)
        raise ClosedError(stood_by=self._stood_by)

    async def _meet(self, group: Group, meet: Callable[[Group], Awaitable[None]]) -> bool:
        """Return whether all nodes of the group have met before one was lost."""
        meeting = asyncio.ensure_future(meet(group))
        try:
            while not meeting.done() and not self._count_missing(group):
                await asyncio.wait([meeting], timeout=POLL)
            if meeting.done() and (error := meeting.exception()):
                logging.getLogger("rapid").warning("retrying: the store of rank 0 failed: %s", error)
            return meeting.done() and not meeting.exception()
        finally:
            meeting.cancel()

    async def _pause(self, seconds: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._changed.wait(), seconds)
        self._changed.clear()

    def _introduce(self) -> dict[str, str]:
        """Return this node's place in the order. It gets one only once all can see that it will."""
        entry, me = {JOB: self._options.job}, self.cluster.me
        if me is None or JOB not in me.metadata:
            return entry
        owner = self._name_owner(me)
        since = self._entry[SINCE] if self._entry.get(OWNER) == owner else str(self.cluster.view.version)
        return {**entry, OWNER: owner, SINCE: since}

    async def _publish(self, entry: dict[str, str]) -> bool:
        """Ask for these metadata, and return whether the view has them."""
        is_new, self._entry = entry != self._entry, entry
        if not self.cluster.status.state.is_live:
            raise rapid.StateError(f"the member is closed: {self.cluster.status.reason}")
        if (me := self.cluster.me) and (is_new or me.metadata != entry):
            with suppress(rapid.WaitTimeout, rapid.StateError):
                await self.cluster.update(metadata=entry, timeout=1.0)
        return (me := self.cluster.me) is not None and me.metadata == entry

    def _list_nodes(self, view: rapid.View | None = None) -> list[rapid.Member]:
        view = view or self.cluster.status.view
        nodes = [node for node in view.members if node.metadata.get(JOB) == self._options.job] if view else []
        return sorted(
            nodes, key=lambda n: (int(n.metadata[SINCE]) if self._is_current(n) else inf, n.endpoint)
        )

    def _count_missing(self, group: Group) -> int:
        present = sum(n.metadata.get(ROUND) == group.name and self._is_current(n) for n in self._list_nodes())
        return len(group.members) - (present if self.cluster.lease.valid else 0)

    def _is_current(self, node: rapid.Member) -> bool:
        """Return whether a node has its place. Metadata outlast an eviction or a merge; places do not."""
        return node.metadata.get(OWNER) == self._name_owner(node)

    def _name_owner(self, node: rapid.Member) -> str:
        return f"{self.cluster.view.cluster_id}/{node.node_id}"


def _name_round(nodes: list[rapid.Member]) -> str:
    tickets = " ".join(f"{node.node_id}/{node.metadata.get(TICKET)}" for node in nodes)
    return f"{len(nodes)}-{hashlib.sha256(tickets.encode()).hexdigest()[:32]}"
