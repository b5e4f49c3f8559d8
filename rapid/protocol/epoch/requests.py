"""Gathers the updates and leaves of a large cluster into one proposal.

A failure needs the reports of several observers, because each of them may be wrong. A member cannot be wrong
about its own request, so it reports that itself, on all rings. Asking its observers would open about K
connections, and all members at once would make K·N alerts.

The observers' reports also made the voters propose alike, so that needs another rule: one voter at a time
may propose requests, and the others adopt its choice. They still judge failures and joins themselves.
"""

from __future__ import annotations

from collections.abc import Collection
from math import inf

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.context import Context
from rapid.protocol.epoch.alert_batch import AlertBatch
from rapid.protocol.epoch.timer import Timer


def list_judged(cut: Cut) -> list[Removal | Member]:
    """Return the failures and joins of a cut, which need the reports of observers."""
    return [*(removal for removal in cut.removed if not removal.left), *cut.joined]


class Requests:
    """Chooses a voter's proposal while members have asked for updates or leaves.

    Call :meth:`choose` again when ``turn`` fires.
    """

    def __init__(
        self, context: Context, configuration: Configuration, detector: CutDetector, batch: AlertBatch
    ) -> None:
        self._context = context
        self._configuration = configuration
        self._detector = detector
        self._batch = batch
        self._subjects: set[Endpoint] = set()
        self._first = inf
        self._quiet_at = self._flooded_at = -inf
        self.turn: Timer = Timer()

    def on_alert(self, alert: Alert, now: float) -> None:
        """Wait for further requests after a new one, as :class:`AlertBatch` does for alerts."""
        subject = alert.subject.endpoint
        if alert.status not in (Status.LEAVING, Status.UPDATED) or subject in self._subjects:
            return
        self._subjects.add(subject)
        self._first = min(self._first, now)
        settings, delays = self._context.settings, self._context.delays
        is_single = len(self._subjects) == 1 and self._batch.is_calm(subject, now)
        window = settings.join_idle_window if is_single else settings.batch_idle_window
        # busy or distant members pass requests on late, and each further view would add to their load
        lag = delays.lag(now) if is_single else delays.gossip_pause(now) / 2
        quiet_at = now + window + lag + delays.latency
        latest = self._first + settings.batch_max_delay * delays.patience(now) + delays.latency
        self._quiet_at = now if len(self._subjects) == self._configuration.size else min(quiet_at, latest)

    def on_flood(self, now: float) -> None:
        """Begin the turns anew, because the requests reach the voters after the tree's root only now."""
        self._flooded_at = now

    def choose(self, own: Cut | None, proposals: Collection[Cut], now: float) -> Cut | None:
        """Return the cut to propose now, or None. ``own`` is that of this voter's cut detector."""
        self.turn.stop()
        for proposal in proposals:
            judged = list_judged(proposal)
            # an epoch reset is empty, but it rests on reports too
            if proposal.size and (not judged or (own is not None and judged == list_judged(own))):
                return proposal
        if own is not None and self._subjects and now < (turn := self._find_turn(now)):
            self.turn.due = turn
            return None
        return own

    def _find_turn(self, now: float) -> float:
        """Return when this voter may propose requests: later for each earlier voter that is not reported."""
        context, view = self._context, self._configuration
        own_index = view.voter_index(context.me) or 0
        indices = map(view.voter_index, self._detector.reported)
        earlier = own_index - sum(index is not None and index < own_index for index in indices)
        stagger = context.settings.coordinator_stagger + context.delays.coordinator_pause(now)
        return max(self._quiet_at, self._flooded_at) + earlier * stagger
