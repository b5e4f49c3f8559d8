"""Decides whether a delay comes from this process, the network or the subject, and how long to wait for it.

Every part of the protocol that adapts a timeout or a pause asks :class:`Delays`. It has three measurements:
how late this process's timers fire, how late most subjects answer, and how each subject's probes compare with
those of the others (:class:`LinkQuality`). A late or missing answer has the first of these causes that fits:

1. **This process is busy**: its timers fire late. The delay is its *lag* (Lifeguard's local health). It waits
   longer for answers, and sends less.
2. **The cluster overloads its machines**: most subjects answer late, and timers have been late too. Messages
   then wait inside gRPC, where no timer notices their *queueing*. More messages would only lengthen the
   queues, so the member resends no probe, pauses, and in a large cluster puts off expensive fallbacks.
3. **The network is slow**: most subjects answer late, but that is no queueing. This *lateness* counts as lag,
   and ends with the first punctual answers.
4. **The network is noisy, or has had an outage**: the other subjects miss probes too. That excuses the
   subject for a limited time.
5. Otherwise **the subject** is at fault, and its observer reports it.

Lag must not hide a dead member. From the second failure in a row, a probe that lag has prolonged counts for
up to three. Shorter timeouts would do that too, but send more probes to members that may be overloaded.
Together with the limits of the excuses, this bounds the stay of a dead member (docs/limits.md).

Among fewer than K members, a slow minority can be most of one observer's subjects. There, late answers extend
the timeouts only if they come from at least half of all members.

The second half of a probe's timeout begins when the observer wakes, so its own stall fails no probe. A real
member also answers probes before it handles other queued messages, although a simulated member does not.

While messages queue, connections get more time to open, and a large cluster waits up to twelve times as long
before a flood. It keeps doing so for a while after the queues have drained, because a flood would fill them
again. Under load, the proposing member also waits longer for missing reports: an incomplete cut would split
the votes, and the fallback takes ten times as many messages.
"""

from collections import deque
from collections.abc import Collection
from math import inf

from rapid.detection.edge import INITIAL_MISSES_ALLOWED, Edge
from rapid.detection.link_quality import LinkQuality
from rapid.overlay.member import Endpoint
from rapid.settings import Settings

HALF_LIFE = 1.0
"""Seconds after which a measured lag counts half, at the default probe interval."""
ACCURACY = 0.005
"""Seconds of delay that are normal for any timer and do not count as lag."""
TIMEOUT_PER_LAG = 10
"""A wait for an answer grows by this multiple of the lag: the answer passes several late queues."""
PAUSE_PER_LAG = 8
"""A pause between gossip batches or coordinators is this multiple of the lag, which spares a busy machine."""
MAX_GOSSIP_PAUSE = 2.0
"""The limit of that pause for gossip, in seconds at the default probe interval."""
LAG_PER_SKIPPED_PROBE = 0.05
"""Seconds of lag for which one probe of a healthy subject is skipped."""
MAX_SKIPPED_PROBES = 3
"""The most probes that lag or a view change skips, and the most that one late failure stands for."""
LEAST_QUEUEING = 0.1
"""The fraction of ``probe_timeout`` below which late answers show no queue. Resent probes are that late."""
PAUSE_PER_QUEUEING = 4
"""The next probe also waits for this multiple of the queueing, so that the queues drain."""
TIMERS_KEPT = 16
PAUSE_PER_TIMER_DELAY = 200
"""That wait is at most this multiple of the delay of a quarter of the last ``TIMERS_KEPT`` timers. A machine
with long queues delays many timers; a few late ones have other causes, such as a garbage collection."""
MAX_QUEUEING = 12
"""The limit of that wait and of the queueing, in intervals. A late timer explains both."""
QUEUEING_HALF_LIFE = 5.0
"""Like ``HALF_LIFE``, for the memory of queues that have drained."""
MAX_PATIENCE = 12
"""The factor of :meth:`Delays.patience` at the highest lag."""


class Delays:
    """Measures one member's delays, and derives its timeouts and pauses. All times are in seconds.

    The lag is at most ``probe_timeout``, so that one long suspension does not count as lasting overload.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._limit = settings.probe_timeout
        self._longest = MAX_QUEUEING * settings.probe_interval
        self._scale = max(1.0, settings.probe_interval)
        """A member that probes less often also measures less often, so it remembers a delay for longer."""
        self._worst, self._worst_at = 0.0, -inf
        self._busy_at = -inf
        """When a timer last fired late."""
        self._timer_delays = deque[float](maxlen=TIMERS_KEPT)
        self._late: dict[Endpoint, float] = {}
        """By how much each subject's last answer missed the time to resend its probe."""
        self._round_trips: dict[Endpoint, float] = {}
        self._lateness = 0.0
        """The delay that most subjects have."""
        self._peak, self._peak_at = 0.0, -inf
        self._size = 0
        self.queueing: float = 0.0
        """The lateness, if overload has caused it; otherwise 0."""
        self.links: LinkQuality = LinkQuality(settings.probe_interval)

    # -- measurements

    def watch(self, size: int, kept: Collection[Endpoint], new: Collection[Endpoint]) -> None:
        """Set the subjects to measure in a view of ``size`` members. The ``kept`` ones keep their history."""
        self._size = size
        self._late = {subject: self._late[subject] for subject in kept} | dict.fromkeys(new, 0.0)
        self._round_trips = {one: took for one, took in self._round_trips.items() if one in kept}
        self.links.watch(kept, new)
        self.links.minority = max(0, size - 1) // 2
        if not self._late:
            self.queueing = 0.0

    def on_timer(self, due: float, now: float) -> None:
        """Record that a timer due at ``due`` fired at ``now``."""
        self._timer_delays.append(max(0.0, now - due))
        if now - due > ACCURACY:
            self._busy_at = now
            self._add_lag(now - due, now)

    def on_answer(self, subject: Endpoint, round_trip: float, now: float) -> None:
        """Record the round-trip time of any answer of a subject."""
        self._round_trips[subject] = round_trip
        self._set_late(subject, round_trip - self._limit / 2, now)
        self._add_lag(self._lateness, now)

    def on_failure(self, edge: Edge, now: float, *, is_silent: bool) -> None:
        """Record a failed probe. Under overload, its answer may still be in a queue.

        The first miss of a busy member then counts as a late answer; on a new connection, any lag is enough
        for that. Each further miss shrinks the estimate, so that a real outage is still noticed.
        """
        subject, late = edge.subject.endpoint, 0.0
        self._round_trips.pop(subject, None)
        if is_silent and self._may_queue(now):
            late = now - edge.sent_at if self._is_first_busy_miss(edge, now) else self._late[subject] / 4
        self._set_late(subject, late, now)

    @property
    def latency(self) -> float:
        """The shortest of the subjects' last round trips, which the network causes; 0 under overload."""
        return 0.0 if self.queueing else min(self._round_trips.values(), default=0.0)

    # -- probes

    def answer_timeout(self, now: float) -> float:
        """Return how long to wait for an answer to each message of a probe."""
        return (self._limit + TIMEOUT_PER_LAG * self._probe_lag(now)) / 2 + self.queueing

    @property
    def slow_timeout(self) -> float:
        """How long a probe may take because most subjects answer late; 0 if they are punctual."""
        return self._limit + TIMEOUT_PER_LAG * min(self._lateness, self._limit) if self._lateness else 0.0

    def count_failures(self, edge: Edge, now: float, *, refused: bool) -> int:
        """Return how many failures one failed probe counts as, so that lag does not slow down detection.

        A failed probe also stands for the probes that were due meanwhile. The first failure in a row counts
        once, since lag explains the time that it has taken.
        """
        due = 1.0
        if refused and not edge.faulty:
            due = (now - edge.refused_at) / self._settings.probe_retry
        elif not refused and self.links.is_silent(edge.subject.endpoint):
            due = (now - edge.sent_at - 2 * self.queueing) / (2 * self._settings.probe_interval)
        return int(min(max(1.0, due), MAX_SKIPPED_PROBES))

    def may_resend(self, edge: Edge) -> bool:
        """Return whether an unanswered probe may be lost, and is not waiting in a queue or to connect."""
        return not (self.queueing or (self._is_large and edge.misses_allowed))

    def watches(self, member: Endpoint) -> bool:
        """Return whether this member measures the probe delays of ``member``, as one of its subjects."""
        return member in self._late

    def is_late(self, subject: Endpoint) -> bool:
        """Return whether the subject's last answer came only after its probe was due to be resent."""
        return self._late[subject] > 0

    def skipped_probes(self, now: float) -> int:
        """Return how many probe intervals a lagging member skips, since probes are most of its load."""
        return min(int(self._probe_lag(now) / LAG_PER_SKIPPED_PROBE), MAX_SKIPPED_PROBES)

    @property
    def probe_pause(self) -> float:
        """The extra seconds before the next probe of a responsive subject, while overload queues messages."""
        if not self.queueing:
            return 0.0
        usual = sorted(self._timer_delays)[len(self._timer_delays) * 3 // 4]
        return min(PAUSE_PER_QUEUEING * self.queueing, PAUSE_PER_TIMER_DELAY * usual, self._longest)

    def blames(self, subject: Endpoint, now: float) -> bool:
        """Return whether the subject itself is at fault for the probes that it has failed."""
        return not (self.links.has_recovered(subject) or self.links.excuses(subject, now))

    # -- gossip and agreement

    def lag(self, now: float) -> float:
        """Return this member's lag in seconds: its longest recent timer delay, which fades with time.

        If messages wait longer than that in queues, return their waiting time, up to ``probe_timeout``.
        """
        return max(self._recent_lag(now), min(self.queueing, self._limit))

    def gossip_pause(self, now: float) -> float:
        """Return how long a busy member delays its alerts."""
        return min(PAUSE_PER_LAG * self._expected_lag(now), MAX_GOSSIP_PAUSE * self._scale) + self.queueing

    def coordinator_pause(self, now: float) -> float:
        """Return how much longer each coordinator of a classic round waits for the one before it."""
        return PAUSE_PER_LAG * self.lag(now)

    def patience(self, now: float) -> float:
        """Return the factor by which a lagging member of a large cluster prolongs its fallback timeouts.

        Such a timeout assumes that a message was lost, and sends more. If the message only waits in a queue,
        more messages delay it. The factor is 1 without lag, and in a small cluster.
        """
        return 1 + (MAX_PATIENCE - 1) * self._expected_lag(now) / self._limit if self._is_large else 1.0

    # -- helpers

    @property
    def _is_large(self) -> bool:
        """Whether the cluster is so large that its probes alone can overload it."""
        return self._size > self._settings.full_mesh_limit

    def _may_queue(self, now: float) -> bool:
        """Return whether overload explains late answers. If all timers are punctual, the network is slow."""
        return now <= self._busy_at + 2 * self._longest

    def _is_first_busy_miss(self, edge: Edge, now: float) -> bool:
        is_new = edge.misses_allowed == INITIAL_MISSES_ALLOWED
        return bool((is_new and self._probe_lag(now)) or (edge.streak and self.skipped_probes(now)))

    def _add_lag(self, seconds: float, now: float) -> None:
        if ACCURACY < (lag := min(seconds, self._limit)) >= self._recent_lag(now):
            self._worst, self._worst_at = lag, now

    def _set_late(self, subject: Endpoint, seconds: float, now: float) -> None:
        self._late[subject] = late = min(max(0.0, seconds), self._longest)
        if late or self._lateness:
            self._update_lateness(now)

    def _update_lateness(self, now: float) -> None:
        worst_first = sorted(self._late.values(), reverse=True)
        self._lateness = max(worst_first[max(len(worst_first) // 2, self._slow_minority) :], default=0.0)
        self._peak, self._peak_at = max(self.queueing, self._recall_queueing(now)), now
        is_queued = self._may_queue(now) and self._lateness >= LEAST_QUEUEING * self._limit
        self.queueing = self._lateness if is_queued else 0.0

    @property
    def _slow_minority(self) -> int:
        """How many slow subjects to ignore when judging whether this member's answers are late in general.

        In a cluster of fewer than K members, a slow minority can be most of the subjects. Otherwise this is
        0.
        """
        return self.links.minority if self._size < self._settings.k else 0

    def _recent_lag(self, now: float) -> float:
        return self._fade(self._worst, now - self._worst_at, HALF_LIFE)

    def _probe_lag(self, now: float) -> float:
        """Return the lag that prolongs probes: the recent lag, or the lateness of most subjects if larger."""
        return max(self._recent_lag(now), min(self._lateness, self._limit))

    def _expected_lag(self, now: float) -> float:
        """Return the lag that further messages would cause. Queues that have just drained fill up again."""
        return max(self.lag(now), min(self._recall_queueing(now), self._limit))

    def _recall_queueing(self, now: float) -> float:
        return self._fade(self._peak, now - self._peak_at, QUEUEING_HALF_LIFE)

    def _fade(self, seconds: float, age: float, half_life: float) -> float:
        faded: float = seconds * 0.5 ** (age / (half_life * self._scale))
        return faded if faded >= ACCURACY else 0.0
