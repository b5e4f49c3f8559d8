"""Gathers the updates, leaves and writes that come together into one proposal.

A failure needs the reports of several observers, because each of them may be wrong. A member cannot be wrong
about its own request, so it reports that itself, on all rings. Asking its observers would open about K
connections, and all members at once would make K·N alerts.

The observers' reports also made the voters propose alike, so that needs another rule: one voter at a time
may propose requests, and the others adopt its choice. They still judge failures and joins themselves.

A non-voter tells only the first voter. That voter proposes the requests and writes together once they pause,
and the next voters follow in turn if it is silent. It waits longer for requests that have missed a view, and
for all offers after a mass join.

A request to update a member's metadata is valid only for the version that it names, and the member repeats
the request in each epoch until it succeeds. A delayed request therefore cannot undo a newer update.
"""

from collections.abc import Collection
from math import inf

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.context import Context
from rapid.protocol.epoch.alert_batch import AlertBatch
from rapid.protocol.epoch.crowd import needs_no_alerts
from rapid.protocol.epoch.timer import Timer
from rapid.protocol.lease.offers import has_offers

REQUESTS = Status.LEAVING, Status.UPDATED
LONGEST_WAIT, OFFERS_WAIT = 2, 4
"""For how many leases a request is expected at most, and an offer, which a start's connections delay."""


def list_judged(cut: Cut) -> list[Removal | Member]:
    """Return the failures and joins of a cut, which need the reports of observers."""
    return [*(removal for removal in cut.removed if not removal.left), *cut.joined]


class Requests:
    """Chooses a voter's proposal while members have asked for updates, leaves or writes.

    The proposal waits until the requests pause for a batching window. While *expected* requests are missing,
    the pause must last as long as a message may take, since they may have to open a connection first:

    - A member whose request has missed a view repeats it. Slow members would otherwise chase view after view.
    - After a mass join, one offer of work announces the others. The first few members would otherwise start
      all the work, and hand most of it on one view later.

    Call :meth:`choose` again when ``turn`` fires.
    """

    def __init__(
        self,
        context: Context,
        configuration: Configuration,
        detector: CutDetector,
        batch: AlertBatch,
        now: float,
    ) -> None:
        self._context = context
        self._configuration = configuration
        self._detector = detector
        self._batch = batch
        self._asked: dict[Endpoint, Alert] = {}
        self._expected: set[Endpoint] = set()
        self._crowd_at = now if needs_no_alerts(configuration.size) else -inf
        """When this member saw the last mass join. To a joiner, all members are new."""
        self._expects_offers = False
        self._first = inf
        self._quiet_at = self._expected_until = self._flooded_at = -inf
        self._head_start = 0.0
        self.turn: Timer = Timer()

    def follow(self, previous: Requests, cut: Cut) -> None:
        """Take over from the previous epoch, which ended with this cut."""
        if not needs_no_alerts(len(cut.joined)):
            self._crowd_at = previous._crowd_at
        for alert in previous._asked.values():
            self.on_late(alert)

    def on_late(self, alert: Alert) -> None:
        """Expect a request of an earlier epoch again, unless this view has granted it."""
        if alert.status in REQUESTS and self._configuration.includes(subject := alert.subject):
            is_granted = (
                alert.status is Status.UPDATED and self._configuration.member(subject.endpoint) == subject
            )
            if not is_granted and subject.endpoint not in self._asked:
                self._expected.add(subject.endpoint)

    def on_alert(self, alert: Alert, now: float) -> None:
        """Wait for further requests after a new one, as :class:`AlertBatch` does for alerts."""
        view, subject = self._configuration, alert.subject.endpoint
        if alert.status not in REQUESTS or subject in self._asked:
            return
        follows_crowd = now < self._crowd_at + LONGEST_WAIT * self._context.lease.duration
        if follows_crowd and not self._expects_offers and has_offers(alert.subject):
            self._expects_offers = True
            self._expected |= {
                one.endpoint for one in view.members if not has_offers(one)
            } - self._asked.keys()
        self._asked[subject] = alert
        self._expected.discard(subject)
        self._wait(now, is_single=len(self._asked) == 1 and self._batch.is_calm(subject, now))

    def on_write(self, now: float) -> None:
        """Wait for further requests after a write, since schedules write at the same instant."""
        self._wait(now, is_single=False)

    def on_flood(self, now: float, head_start: float = 0.0) -> None:
        """Begin the turns anew, because the requests reach the voters after the tree's root only now.

        A silent root has used up ``head_start`` seconds of its turn.
        """
        self._flooded_at, self._head_start, self.turn.due = now, head_start, now

    def on_heard(self, voter: Endpoint) -> None:
        """Give the earlier voters their full turns, if one of them takes part in the flood."""
        index = self._configuration.voter_index
        if self._head_start and (index(voter) or 0) < (index(self._context.me) or 0):
            self._head_start = 0.0

    def choose(self, own: Cut | None, proposals: Collection[Cut], now: float) -> Cut | None:
        """Return the cut to propose now, or None. ``own`` is that of this voter's cut detector."""
        self.turn.stop()
        for proposal in proposals:
            judged = list_judged(proposal)
            # an epoch reset is empty, but it rests on reports too
            if proposal.size and (not judged or (own is not None and judged == list_judged(own))):
                return proposal
        if own is not None and self._first < inf and now < (turn := self._find_turn(own, now)):
            self.turn.due = turn
            return None
        return own

    def _wait(self, now: float, *, is_single: bool) -> None:
        settings, delays = self._context.settings, self._context.delays
        self._first = min(self._first, now)
        window = settings.join_idle_window if is_single else settings.batch_idle_window
        # busy or distant members pass requests on late, and each further view would add to their load
        lag = delays.lag(now) if is_single else delays.gossip_pause(now) / 2
        latest = self._first + settings.batch_max_delay * delays.patience(now)
        have_all_asked = len(self._asked) == self._configuration.size
        self._quiet_at = now if have_all_asked else min(now + window + lag, latest) + delays.latency
        pause = settings.fast_round_timeout * delays.patience(now)
        leases = OFFERS_WAIT if self._expects_offers else LONGEST_WAIT
        self._expected_until = min(now + pause, self._first + leases * self._context.lease.duration)

    def _find_turn(self, own: Cut, now: float) -> float:
        """Return when this voter may propose requests: later for each earlier voter that is not reported."""
        context, view = self._context, self._configuration
        own_index = view.voter_index(context.me) or 0
        indices = map(view.voter_index, self._detector.reported)
        earlier = own_index - sum(index is not None and index < own_index for index in indices)
        stagger = context.settings.coordinator_stagger + context.delays.coordinator_pause(now)
        expects = self._expected and all(removal.left for removal in own.removed)  # a failure does not wait
        begin = max(self._quiet_at, self._flooded_at, self._expected_until if expects else -inf)
        return begin + max(0.0, earlier * stagger - self._head_start)
