"""Forms the groups of a job from the members' metadata, without PyTorch.

Nodes are ordered by the view in which they joined, and the first ``max_nodes`` are the candidates. Each takes
a new ticket for each attempt, and proposes the digest of the candidates' tickets as its round. A round is
complete in a view in which its nodes propose it, and no other node proposes any. A running node keeps its
proposal, so no second round completes before its removal; and a node that is cut off stops with its lease.
"""

import asyncio
import hashlib
import logging
import random
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, suppress
from math import inf
from typing import Any, NamedTuple

import rapid
from rapid._features.torchrun.options import Options

POLL = 0.05
LEASE_MARGIN = 1.2
"""Lease durations to wait between a node's failure and the next group: for drift and torchrun's polling."""
JOB, TERMS, SINCE = "torchrun.job", "torchrun.terms", "torchrun.since"
TICKET, PORT, ROUND = "torchrun.ticket", "torchrun.port", "torchrun.round"
FINISHED, ABORTED = "torchrun.finished", "torchrun.aborted"
"""The metadata keys that end a job. Only an abort stops the workers of the other nodes."""
logger = logging.getLogger("rapid")


class ClosedError(Exception):
    """The job has ended."""


class Group(NamedTuple):
    """The torchrun nodes that train together, with this node's rank and rank 0's key-value store."""

    name: str
    nodes: list[str]
    rank: int
    store: tuple[str, int]


class Rounds:
    """Agrees with the other torchrun nodes on each group of nodes that trains together.

    Its coroutines share one event loop. The ``count_*`` methods are thread-safe.
    """

    def __init__(self, cluster: rapid.Cluster, options: Options) -> None:
        self.cluster, self._options, self._now = cluster, options, asyncio.get_running_loop().time
        self.is_closed = self.is_aborted = False
        self.stands_by = True  # it has never run, or a full group runs without it
        self._group: Group | None = None
        self._nodes: dict[str, rapid.Member] = {}  # in order, by node id and ticket
        self._entry: dict[str, str] = {}
        self._identity: object = None
        self._fenced_until = inf
        self._lease = ExitStack()

    async def join(self, open_store: Callable[[], int], meet: Callable[[Group], Any]) -> tuple[Group, Any]:
        """Wait for the next group of nodes, and return it with the result of ``meet``.

        ``open_store`` returns the port of a new store. ``meet`` returns a future that is done when all nodes
        have reached the store of rank 0: torchrun would crash if a node failed before that. Raises
        ClosedError, TimeoutError or RapidError.
        """
        self._group, deadline = None, self._now() + self.cluster.settings.join_timeout
        await self._start()
        async with asyncio.timeout_at(deadline) as limit:
            while True:
                meeting = meet(group := await self._agree(open_store(), limit))
                while not meeting.done() and not self._count_missing(group):  # noqa: ASYNC110 - of a thread
                    await asyncio.sleep(POLL)
                if meeting.done() and (error := meeting.exception()):
                    logger.warning("retrying: the store of rank 0 failed: %s", error)
                elif meeting.done():
                    self._group, self.stands_by = group, False
                    return group, meeting.result()

    def count_lost(self) -> int:
        """Return how many nodes have left the group that is training; all of them if the job was aborted."""
        if self._group is None or (self.is_closed and not self.is_aborted):
            return 0
        return len(self._group.nodes) if self.is_aborted else self._count_missing(self._group)

    def count_arrivals(self) -> int:
        """Return how many waiting nodes the running group has room for."""
        size = len(self._group.nodes) if self._group else 0
        return 0 if self.is_closed else max(0, min(len(self._nodes), self._options.max_nodes) - size)

    def describe(self) -> str:
        """Return a message that says why this node is still waiting for a group."""
        nodes, lease = [str(node.endpoint) for node in self._nodes.values()], self.cluster.settings.lease
        if reason := self.cluster.status.reason:
            return reason
        if not self.cluster.lease.valid:
            return (
                f"no lease; a majority of the voters, including agents, must answer and have lease={lease:g}s"
            )
        if self._is_spare():
            return "this node is a spare, since the group is full"
        return (
            f"{len(nodes)} of at least {self._options.min_nodes} nodes have joined: {', '.join(nodes[:20])}"
        )

    async def close(self, *, abort: bool) -> None:
        """End the job on all nodes. Raises TimeoutError unless the members agree in time."""
        self.is_closed, self.is_aborted = True, self.is_aborted or abort
        async with asyncio.timeout(self._options.close_timeout):
            await self._start()
            entry = {ABORTED if abort else FINISHED: self._options.job}
            while not await self._publish(entry):  # noqa: ASYNC110 - a retry
                await asyncio.sleep(POLL)

    async def leave(self, *, abort: bool) -> None:
        """Leave the cluster. If this node is still in the running group, first end the job on all nodes."""
        try:
            if self._group and not self.is_closed and self._is_entitled(self._group):
                await self.close(abort=abort)
        finally:
            self._lease.close()
            with suppress(rapid.LeaveTimeout, rapid.StateError):  # all nodes leave at once
                await self.cluster.leave()

    async def _start(self) -> None:
        if self.cluster.status.view is None:
            self._observe(rapid.ViewGap(await self.cluster.start(), 0))
            try:
                self._lease.enter_context(self.cluster.lease)
            except rapid.SettingsError:  # its advice names arguments that torchrun lacks
                raise rapid.SettingsError(
                    "--rdzv-endpoint",
                    "a restart of the only endpoint could start the job twice; list three nodes, as"
                    " a:7400,b:7400,c:7400, or accept that risk with --rdzv-conf bootstrap_expect=1",
                ) from None
            self.cluster.subscribe(self._observe)

    def _observe(self, change: rapid.Change) -> None:
        if not isinstance(change, rapid.ViewChange | rapid.ViewGap):
            return
        view, job = change.view, self._options.job
        identity = view.cluster_id, view.member(self.cluster.endpoint) and self.cluster.node_id
        if is_new := identity != self._identity:  # also after an eviction or a merge
            self._identity, self._entry[SINCE], self._entry[ROUND] = identity, str(view.version), ""
        if is_new or isinstance(change, rapid.ViewGap) or not all(each.left for each in change.removed):
            self._fenced_until = self._now() + LEASE_MARGIN * self.cluster.settings.lease
        self.is_aborted |= any(member.metadata.get(ABORTED) == job for member in view.members)
        self.is_closed |= self.is_aborted or any(one.metadata.get(FINISHED) == job for one in view.members)
        nodes = [member for member in view.members if member.metadata.get(JOB) == job]
        nodes.sort(key=lambda node: (int(node.metadata[SINCE]), node.endpoint))
        self._nodes = {f"{node.node_id}/{node.metadata[TICKET]}": node for node in nodes}

    async def _agree(self, port: int, limit: asyncio.Timeout) -> Group:
        options, ticket, proposal = self._options, f"{random.getrandbits(64):x}", ""
        last_call = inf if self.stands_by else self._now()  # after a failure, the survivors are known
        report_at, reported = self._now() + self.cluster.settings.join_warning, ""
        while not self.is_closed:
            self._require_same_terms()  # before the running group can see this node
            if self._now() >= report_at and reported != (reported := self.describe()):
                report_at = self._now() + self.cluster.settings.join_warning
                logger.warning("waiting for a group: %s", reported)
            entry = {JOB: options.job, TERMS: options.terms, TICKET: ticket, PORT: str(port), ROUND: proposal}
            is_published = await self._publish(entry)  # otherwise a withdrawal may still be on its way
            nodes, me = self._nodes, f"{self.cluster.node_id}/{ticket}"
            rounds = {key: node.metadata[ROUND] for key, node in nodes.items() if node.metadata[ROUND]}
            may_run = self._now() >= self._fenced_until and self.cluster.lease.valid
            is_complete = me in rounds and set(rounds.values()) == {proposal} == {_digest([*rounds])}
            if is_complete and is_published and may_run:
                keys, first = [*rounds], nodes[next(iter(rounds))]
                return Group(proposal, keys, keys.index(me), (first.endpoint.host, int(first.metadata[PORT])))
            if is_spare := self._is_spare():
                self.stands_by = True
                limit.reschedule(self._now() + self.cluster.settings.join_timeout)
            is_enough, candidates = len(nodes) >= options.min_nodes, [*nodes][: options.max_nodes]
            last_call = min(last_call, self._now() + options.last_call_timeout) if is_enough else inf
            is_due = is_enough and (len(nodes) >= options.max_nodes or rounds or self._now() >= last_call)
            proposal = _digest(candidates) if may_run and is_due and me in candidates and not is_spare else ""
            await asyncio.sleep(POLL)
        raise ClosedError

    def _require_same_terms(self) -> None:
        """Raise SettingsError if ``--nnodes`` or the lease duration differs from that of the oldest node.

        No round would complete otherwise, and voters ignore other lease durations.
        """
        oldest, ours = next(iter(self._nodes.values()), None), self._options.terms
        if oldest is not None and (theirs := oldest.metadata[TERMS]) != ours:
            raise rapid.SettingsError("torchrun", f"this node has {ours}, but {oldest.endpoint} has {theirs}")

    def _is_spare(self) -> bool:
        """Return whether ``max_nodes`` other nodes propose the same group, so this node is not needed."""
        others = [node for node in self._nodes.values() if node.endpoint != self.cluster.endpoint]
        sizes = Counter(node.metadata[ROUND] for node in others if node.metadata[ROUND])
        return self._options.max_nodes in sizes.values()

    async def _publish(self, changes: dict[str, str]) -> bool:
        """Change this node's metadata, and return whether the members have agreed."""
        self._entry |= changes
        if not self.cluster.status.state.is_live:
            raise rapid.StateError(f"the member is closed: {self.cluster.status.reason}")
        with suppress(rapid.WaitTimeout, rapid.StateError):  # no quorum, or evicted
            await self.cluster.update(metadata=self._entry, timeout=1.0)
            return True
        return False

    def _count_missing(self, group: Group) -> int:
        present = {key for key, node in self._nodes.items() if node.metadata[ROUND] == group.name}
        return len(set(group.nodes) - present if self._is_entitled(group) else group.nodes)

    def _is_entitled(self, group: Group) -> bool:
        """Return whether this node may still act for ``group``.

        It must have a valid lease, and have been neither evicted nor moved to another cluster since the group
        was formed.
        """
        return self.cluster.lease.valid and self._entry[ROUND] == group.name


def _digest(keys: list[str]) -> str:
    return hashlib.sha256(" ".join(keys).encode()).hexdigest()[:32]
