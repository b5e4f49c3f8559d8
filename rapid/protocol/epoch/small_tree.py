"""The convergecast of a full mesh, which carries only planned changes.

A flood reaches all members of a full mesh in one hop, and costs each about one message for every other. That
is too much for the joins, leaves and updates of every day, but it is the fastest way to remove a member. So
the tree is never repaired here. The first report of a failure ends it, and so does any member that sees it
stall. All members then count the votes themselves, as in the paper.
"""

from collections.abc import Callable, Hashable
from math import inf
from typing import override

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.epoch.branch import STALL_WINDOWS, measure_stall
from rapid.protocol.epoch.convergecast import Convergecast
from rapid.protocol.gossip import Gossip, GossipEntry
from rapid.protocol.messages import GossipBatch

PLANNED = Status.UP, Status.LEAVING, Status.UPDATED
SIGN_OF_LIFE = 1.25
"""The ``batch_idle_window`` between two signs of life of the root. A single request waits for only one."""


class SmallTree(Convergecast):
    """Sends planned changes along the tree, and floods everything else.

    While the root ``waits`` on purpose, as for further requests, it tells those that have sent it entries.
    """

    def __init__(
        self,
        context: Context,
        configuration: Configuration,
        detector: CutDetector,
        gossip: Gossip,
        flooded: Callable[[float], None],
        waits: Callable[[], bool],
    ) -> None:
        super().__init__(context, configuration, detector, gossip, flooded)
        self._waits = waits
        self._senders: dict[Endpoint, Hashable | None] = {}
        """The members that have sent entries for the root, with their connections."""

    @property
    @override
    def head_start(self) -> float:
        return STALL_WINDOWS * self._context.settings.batch_idle_window

    @override
    def delay_proposal(self, now: float) -> float:
        return inf  # the few observers of a joiner report it at the same time

    @override
    def on_batch(self, batch: GossipBatch, token: Hashable | None, now: float) -> None:
        if not batch.collected or batch.proposals or self._proposed is not None:
            super().on_batch(batch, token, now)
        elif batch.alerts or batch.writes:
            self._senders[batch.sender] = token
        elif self.is_active and batch.sender == self._parent:
            self._pass_sign_of_life(now)

    @override
    def on_send_failed(self, peer: Endpoint, now: float) -> None:
        super().on_send_failed(peer, now)
        if peer == self._parent and self._proposed is None:
            self._flood("stream", now)

    @override
    def _take(self, entry: GossipEntry, source: Endpoint | None, now: float) -> None:
        if isinstance(entry, Alert) and entry.status not in PLANNED:
            self._flood("failure", now)
        else:
            super()._take(entry, source, now)

    @override
    def _spread(self, now: float) -> None:
        self._flood("spread", now)

    @override
    def _begin_phase(self, now: float) -> None:
        super()._begin_phase(now)
        self._schedule_sign_of_life(now)

    @override
    def _repair(self, root: Endpoint, healthy: list[Endpoint], now: float) -> None:
        if self._waits():
            self._pass_sign_of_life(now)
        self._schedule_sign_of_life(now)

    @override
    def _deadline(self, now: float) -> float:
        return self._advanced + measure_stall(self._context, now)

    @override
    def _time_out(self, root: Endpoint, now: float) -> bool:
        if self._branch is not None:
            self._branch.wake(now)  # it asks for a decision that may have been lost
        self._flood("stall", now)
        return True

    @override
    def _report_flood(self, reason: str) -> None:
        """Count only a stall, since a full mesh floods at every failure."""
        if reason == "stall":
            self._context.stats["gossip_floods"] += 1
            self._context.stats["flood_causes:stall"] += 1

    def _schedule_sign_of_life(self, now: float) -> None:
        is_silent = self.follows or self._proposed is not None
        self._repair_at = inf if is_silent else now + SIGN_OF_LIFE * self._context.settings.batch_idle_window

    def _pass_sign_of_life(self, now: float) -> None:
        self._advanced = now
        for sender, token in self._senders.items():
            self._context.outbox.answer(token, sender, self._gossip.build_collected())
