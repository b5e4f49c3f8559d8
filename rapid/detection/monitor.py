"""Monitors this member's subjects: when to probe each, and which are faulty."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Sequence
from heapq import heappop, heappush
from math import floor, inf
from random import Random
from typing import NamedTuple

from rapid.detection import slow_start
from rapid.detection.alert import AlertReason
from rapid.detection.backoff import backoff
from rapid.detection.delays import MAX_SKIPPED_PROBES, Delays
from rapid.detection.edge import IDLE, PROBED, PROBED_TWICE, Edge
from rapid.detection.failure_detector import FailureDetectorFactory
from rapid.detection.subject_reports import ring_bits
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, NodeId, may_resume
from rapid.settings import Settings

SKIPPED_PER_REFUSAL = 2
"""How many times as many probes are skipped of a subject that is reported for refusing them. Each opens a
connection, which costs as much as six answered probes."""
STABLE_AFTER = 4
"""Consecutive answers after which a subject is probed in every other interval. Without this, an idle cluster
sends two thirds more messages."""
STABLE_PERIOD = 2
"""The intervals from one probe of such a subject to the next."""
BACKOFF_AFTER = 2
"""The probes of a faulty, silent subject that keep the usual pace, so that a short outage ends promptly."""
LONGEST_PAUSE = 3
"""The most intervals between two probes of such a subject. It then gets fewer than when it was reliable."""
TIMEOUT_PER_MEMBER = 0.01
"""Seconds of ``probe_timeout`` for each member that shares a tick. A group that runs on one machine must
finish its burst of probes well within the timeout."""


class ProbeSubject(NamedTuple):
    """Send the subject of this edge a probe with the edge's ``sequence``."""

    edge: Edge


class CheckSubject(NamedTuple):
    """Have the application check the subject's health, for the probe that has just begun."""

    edge: Edge


class Missed(NamedTuple):
    """The subject of this edge has just fallen silent: it has missed the probe of this time."""

    edge: Edge
    sent_at: float


class Faulty(NamedTuple):
    """The failure detector finds this edge faulty, now or still, and it is worse than the other edges."""

    edge: Edge
    is_alone: bool = False
    """Whether the subject's process was killed, and no other subject has failed during the retries."""


Step = ProbeSubject | CheckSubject | Missed | Faulty
NOTHING: Sequence[Step] = ()


class Monitor:
    """Decides when to probe each subject, and which edges are faulty.

    Each input returns the steps that follow from it, in order. ``due`` is the next time to :meth:`wake`.

    - All subjects are probed together, once an interval. One that has answered ``STABLE_AFTER`` times in a
      row is probed in every other interval, because probes are most of what an idle member costs. When it
      does not answer, it is probed again at once, and then in each interval. So a silent subject is found
      faulty half an interval later than with all probes.
    - Members that are given the same instant as ``tick_origin`` probe at the same ticks, in groups of
      bounded size, so that a subject answers several observers in one wake-up. The origin only shifts the
      ticks: with any value, or none, the intervals and timeouts are the same.
    - While the view is ``changing``, the probe of such a subject, or of a new one without a miss, waits
      for one interval. It waits up to ``MAX_SKIPPED_PROBES`` intervals during the phases that normally take
      a fraction of one: after a refused connection, and while ``collecting``. Where many processes share a
      machine, this leaves the processor to those that have to agree. While it is ``voting``, a busy member
      sends only urgent probes; the tree's timeouts bound that phase.
    - A probe that is not answered within half of the timeout is sent once more, so that one lost message does
      not count as a failure. With ``checks`` the application checks the subject's health for each probe as
      well, and the probe succeeds only when both succeed in time.
    - A faulty subject that stays silent may be overloaded, so its probes back off and are not resent.
    - A refused connection means that the process has ended. The edge is then probed every ``probe_retry``
      seconds until the failure detector decides. After that, lag makes these costly probes rare.
    - :class:`Delays` lengthens the timeouts and pauses of a busy member, and decides whether to blame the
      subject of a faulty edge.
    """

    def __init__(
        self,
        settings: Settings,
        rng: Random,
        make_failure_detector: FailureDetectorFactory,
        *,
        checks: bool = False,
        stats: Counter[str] | None = None,
        delays: Delays | None = None,
        tick_origin: float | None = None,
    ) -> None:
        self._settings = settings
        self._make_failure_detector = make_failure_detector
        self._checks = checks
        self._stats = Counter[str]() if stats is None else stats
        self._delays = Delays(settings) if delays is None else delays
        self._links = self._delays.links
        self._size = 0
        self._steps: list[Step] = []
        """The steps produced so far by the current input, in order."""
        self._heap: list[tuple[float, int, Edge]] = []
        self._order = 0
        self._sequence = 0
        self._tick_origin = tick_origin
        self._share = rng.random()
        """This member's place among the possible phases, from 0 to 1."""
        self._phase = self._share * settings.probe_interval
        self._restart_grace_until = -inf
        self._change_expected_until = -inf
        """A healthy subject has refused a connection, so its removal is likely to begin by then."""
        self._seats: list[Endpoint] = []
        """The voters outside the view. One that returns starts with a new history, like any joiner."""
        self.edges: dict[Endpoint, Edge] = {}

    @property
    def due(self) -> float:
        return self._heap[0][0] if self._heap else inf

    def configure(
        self,
        configuration: Configuration,
        me: Endpoint,
        now: float,
        joined: int = 0,
        others: Sequence[Endpoint] = (),
        *,
        after_failure: bool = False,
    ) -> None:
        """Monitor the subjects of a new configuration; edges to the same processes keep their history.

        ``joined`` is the number of new members. Many delay the first probes; see :mod:`slow_start`.
        ``others`` are probed as well, and never reported. ``after_failure`` says that the view has removed a
        failed member: a busy member then goes on deferring probes, while the decision reaches the others.
        """
        self._align(configuration.size)
        self._size = configuration.size
        watched = configuration.subjects(me) if me in configuration else ()
        returned = {endpoint for endpoint in self._seats if endpoint in configuration}
        self._seats = [seat.endpoint for seat in configuration.seats]
        first_probe = self._schedule_first_probes(joined, now)
        if after_failure:  # only a probe can cause the next such view, so the deferrals cannot add up
            first_probe = max(first_probe, self._next_tick(now + self._defer_while_busy(now)))
        edges: dict[Endpoint, Edge] = {}
        for endpoint in dict.fromkeys((*watched, *others)):
            subject = configuration.participant(endpoint)
            assert subject is not None
            rings = ring_bits(watched, endpoint)
            edge = self.edges.get(endpoint)
            if edge is None or edge.subject.node_id != subject.node_id or endpoint in returned:
                edge = Edge(subject, rings, self._make_failure_detector(), first_probe)
                edge.starts_slowly = slow_start.is_needed(joined)
            edge.subject, edge.rings = subject, rings  # it may have been updated
            edges[endpoint] = edge
        kept = {endpoint for endpoint, edge in edges.items() if self.edges.get(endpoint) is edge}
        self._delays.watch(self._size, kept, edges.keys() - kept)
        self.edges = edges
        self._rebuild_heap()

    def _schedule_first_probes(self, joined: int, now: float) -> float:
        """Return when to probe new subjects. After a bulk join, members begin in turn."""
        interval = self._settings.probe_interval
        if (spread := slow_start.estimate_spread(joined, interval)) <= interval:
            return self._next_tick(now + spread)
        return now + slow_start.stagger(spread, interval, self._share)

    def _defer_while_busy(self, now: float) -> float:
        """Defer the probes of reliable subjects anew, in proportion to the lag. Return for how long."""
        seconds = self._delays.skipped_probes(now) * self._settings.probe_interval
        if seconds:
            self._change_expected_until = now + seconds
            for edge in self.edges.values():
                if edge.deferred < inf:
                    edge.deferred = 0
        return seconds

    def await_restarts(self, now: float) -> None:
        """Do not report subjects with state files that have never answered, for the next ``quorum_timeout``.

        This process has restarted, and after a power failure the others may still be starting.
        """
        self._restart_grace_until = now + self._settings.quorum_timeout

    def forget_outcomes(self) -> None:
        """Judge all subjects anew. Their backoff continues, since overload may have caused the verdicts."""
        for endpoint, old in self.edges.items():
            edge = self.edges[endpoint] = Edge(old.subject, old.rings, self._make_failure_detector(), old.at)
            edge.repeats = old.repeats
            if old.repeats:
                edge.misses_allowed = 0
        self._delays.watch(self._size, (), self.edges)
        self._rebuild_heap()

    def resumed(self, endpoint: Endpoint, now: float) -> bool:
        """Judge a subject anew, because a new process has its state file. Return whether it is a subject."""
        old = self.edges.get(endpoint)
        if old is None or old.replaced or not may_resume(old.subject):
            return False
        edge = self.edges[endpoint] = Edge(old.subject, old.rings, self._make_failure_detector(), now)
        edge.misses_allowed = 1  # it has just been heard from, and only the connection is new
        self._delays.watch(self._size, self.edges.keys() - {endpoint}, (endpoint,))
        self._schedule(edge, self._next_tick(now))
        return True

    def stop(self) -> None:
        self.edges = {}
        self._heap = []
        self._delays.watch(0, (), ())

    def faulty(self, now: float) -> Sequence[Step]:
        """A step for each edge that is faulty now."""
        return [Faulty(edge) for edge in self.edges.values() if self._is_reportable(edge, now)]

    def wake(
        self, now: float, *, changing: bool = False, collecting: bool = False, voting: bool = False
    ) -> Sequence[Step]:
        """Advance every edge that is due.

        ``changing`` is true while a view change is in progress, and ``collecting`` during its convergecast.
        ``voting`` is true once that has a proposal, so that further reports cannot hasten it.
        """
        if now - self.due > self._settings.probe_timeout:
            self._stats["stalls"] += 1
        deferrals = self._choose_deferral(now, changing, collecting, voting)
        while self._heap and self._heap[0][0] <= now:
            at, _, edge = heappop(self._heap)
            if edge.at == at and self.edges.get(edge.subject.endpoint) is edge:
                self._advance(edge, deferrals, now)
        return self._take_steps()

    def on_answered(self, endpoint: Endpoint, node_id: NodeId, sequence: int, now: float) -> Sequence[Step]:
        """Handle a probe acknowledgement from the process ``node_id`` at this endpoint."""
        if (edge := self.edges.get(endpoint)) is None:
            return NOTHING
        if (round_trip := edge.take_round_trip(sequence, now)) is not None:
            self._delays.on_answer(endpoint, round_trip, now)
        if node_id == edge.subject.node_id and not edge.misses_allowed:
            self._links.on_heard(endpoint, now, resent=edge.phase == PROBED_TWICE and not edge.acked)
        if self._waiting_edge(endpoint, sequence) is None:
            return NOTHING
        if node_id == edge.subject.node_id:
            edge.acked = True
            if edge.passed:
                self._succeed(edge, now)
        elif not edge.replaced:
            edge.replaced = True
            self._links.on_ended(endpoint)
            self._steps.append(Faulty(edge))
        return self._take_steps()

    def on_health_checked(
        self, endpoint: Endpoint, node_id: NodeId, sequence: int, passed: bool, now: float
    ) -> Sequence[Step]:
        """Handle the result of the application's health check for a probe."""
        edge = self._waiting_edge(endpoint, sequence)
        if edge is None or node_id != edge.subject.node_id:
            return NOTHING
        if passed:
            edge.passed = True
            if edge.acked:
                self._succeed(edge, now)
        else:
            self._fail(edge, edge.missing, now)
        return self._take_steps()

    def on_starved(self, endpoint: Endpoint, sequence: int, now: float) -> Sequence[Step]:
        """Count an answered probe as failed, because the subject cannot do the work that it has offered."""
        if (edge := self._waiting_edge(endpoint, sequence)) is not None:
            self._fail(edge, AlertReason.STARVED, now)
        return self._take_steps()

    def on_refused(self, endpoint: Endpoint, now: float) -> Sequence[Step]:
        """Handle a refused or reset connection to this endpoint."""
        edge = self.edges.get(endpoint)
        if edge is None:
            return NOTHING
        if edge.streak:
            self._change_expected_until = now + self._settings.probe_interval
        if edge.phase != IDLE:
            self._fail(edge, AlertReason.REFUSED, now)
        elif not self._is_reportable(edge, now):
            self.probe_soon(endpoint, now)
        return self._take_steps()

    def on_broken(self, endpoint: Endpoint, now: float) -> Sequence[Step]:
        """Handle a stream that has failed without a refusal, as when its peer is killed during a write.

        Its probe is lost, and under overload the timeout is far off. So a new connection asks again, once.
        """
        edge = self.edges.get(endpoint)
        if edge is None or edge.faulty:
            return NOTHING
        if edge.phase == IDLE and edge.streak:
            self.probe_soon(endpoint, now)
        elif edge.phase != IDLE and not edge.acked and edge.redialled != edge.sequence:
            edge.redialled = edge.sequence
            self._steps.append(ProbeSubject(edge))
        return self._take_steps()

    def on_ended(self, node_ids: Container[NodeId]) -> Sequence[Step]:
        """Handle the proof that these processes have ended, which needs no further probe."""
        for edge in self.edges.values():
            if not edge.replaced and edge.subject.node_id in node_ids:
                edge.replaced, edge.ended_by = True, AlertReason.REFUSED
                self._links.on_ended(edge.subject.endpoint)
                self._steps.append(Faulty(edge))
        return self._take_steps()

    def probe_soon(self, endpoint: Endpoint, now: float) -> None:
        """Probe this subject as soon as the retry interval allows."""
        edge = self.edges.get(endpoint)
        if edge is not None and edge.phase == IDLE:
            edge.deferred = inf
            at = max(now, edge.sent_at + self._settings.probe_retry)
            if at < edge.at:
                self._idle_until(edge, at)

    def check(self, endpoint: Endpoint, now: float, *, is_asked: bool = True) -> None:
        """Probe a subject that another observer has reported, unless it is failing here already.

        Unless this member ``is_asked`` for its report, that only ends the subject's wait in the slow start.
        """
        edge = self.edges.get(endpoint)
        if edge is not None and (is_asked or edge.starts_slowly) and (edge.streak or not edge.outcomes):
            self.probe_soon(endpoint, now)

    def _choose_deferral(self, now: float, changing: bool, collecting: bool, voting: bool) -> float:
        if voting and self._delays.skipped_probes(now):
            return inf
        if collecting or now < self._change_expected_until:
            return MAX_SKIPPED_PROBES
        return 1 if changing else 0

    def _is_reportable(self, edge: Edge, now: float) -> bool:
        return edge.replaced or (edge.faulty and self._delays.blames(edge.subject.endpoint, now))

    def _waiting_edge(self, endpoint: Endpoint, sequence: int) -> Edge | None:
        """Return the edge that is waiting for the answer to this probe, if any."""
        edge = self.edges.get(endpoint)
        return edge if edge is not None and edge.phase != IDLE and edge.sequence == sequence else None

    def _take_steps(self) -> Sequence[Step]:
        """Return the accumulated steps and clear them."""
        if not self._steps:
            return NOTHING
        steps, self._steps = self._steps, []
        return steps

    def _advance(self, edge: Edge, deferrals: float, now: float) -> None:
        """Take an edge's next step: start a probe, resend it, or count it as failed."""
        if edge.phase == IDLE:
            if self._defers(edge, deferrals, now):
                self._schedule(edge, edge.at + self._settings.probe_interval)
            else:
                self._start_probe(edge, now)
        elif edge.phase == PROBED:
            edge.phase = PROBED_TWICE
            # counted from now, so that a delay of this process does not shorten the time for the subject
            self._schedule(edge, now + self._delays.answer_timeout(now))
            if not edge.acked and edge.repeats <= BACKOFF_AFTER and self._delays.may_resend(edge):
                self._steps.append(ProbeSubject(edge))
        else:
            self._fail(edge, edge.missing, now)

    def _defers(self, edge: Edge, deferrals: float, now: float) -> bool:
        """Return whether a due probe waits for another interval, and count that."""
        if edge.deferred == inf:
            return False
        if deferrals == inf or (edge.starts_slowly and edge is not slow_start.find_next(self.edges.values())):
            return True
        is_reliable = edge.streak >= STABLE_AFTER or 0 < edge.streak == edge.outcomes
        # a connection may reveal a further failure, so only a busy member puts it off
        is_costly = edge.starts_slowly and self._delays.skipped_probes(now) > 0
        edge.deferred += 1
        return (is_reliable or is_costly) and edge.deferred <= deferrals

    def _start_probe(self, edge: Edge, now: float) -> None:
        # every probe of this process has its own number, so that answers cannot be mixed up
        self._sequence += 1
        edge.sequence = self._sequence
        edge.sent_at = edge.unanswered[edge.sequence] = now
        if len(edge.unanswered) > STABLE_AFTER:
            del edge.unanswered[next(iter(edge.unanswered))]
        edge.deferred, edge.acked = 0, False
        edge.passed = not self._checks
        edge.phase = PROBED
        self._schedule(edge, now + self._delays.answer_timeout(now))
        self._steps.append(ProbeSubject(edge))
        if self._checks:
            self._steps.append(CheckSubject(edge))

    def _succeed(self, edge: Edge, now: float) -> None:
        """Record a successful probe and schedule the next one."""
        edge.misses_allowed = edge.repeats = 0
        edge.streak, edge.refused_at = edge.streak + 1, inf
        if edge.starts_slowly:
            edge.streak = STABLE_AFTER  # all edges of the cluster are new, and would double its probes
            self._start_next(edge, now)
        interval = self._settings.probe_interval
        edge.record(True, now, interval)
        endpoint = edge.subject.endpoint
        self._links.record(endpoint, edge.sent_at, answered=True, late=self._delays.is_late(endpoint))
        skipped = self._count_skipped(edge, now)
        # probe all stable subjects in the same intervals, so that the process wakes less often
        every = STABLE_PERIOD if edge.streak >= STABLE_AFTER and not skipped else 1
        after = edge.sent_at + (skipped + 0.5) * interval + self._delays.probe_pause
        self._idle_until(edge, max(now, self._next_tick(after, every)))

    def _count_skipped(self, edge: Edge, now: float) -> int:
        """Return how many intervals lag adds before the next probe of a subject that has answered."""
        skipped = self._delays.skipped_probes(now)
        if skipped and edge.streak >= STABLE_AFTER:
            return min(skipped + 1, MAX_SKIPPED_PROBES)  # on top of the interval that it always skips
        return skipped

    def _fail(self, edge: Edge, reason: AlertReason, now: float) -> None:
        """Record a failed probe unless the subject is excused, schedule the next one, and report a faulty
        edge."""
        settings = self._settings
        self._delays.on_failure(edge, now, is_silent=reason is AlertReason.SILENT)
        if edge.starts_slowly:
            self._start_next(edge, now)
        stable, edge.streak = edge.streak >= STABLE_AFTER, 0
        refused = reason is AlertReason.REFUSED
        if edge.misses_allowed and now < self._restart_grace_until and may_resume(edge.subject):
            self._idle_until(edge, max(now, edge.sent_at + settings.probe_interval))
            return
        if refused or not edge.forgive_miss():
            self._record_failure(edge, reason, now)
        backs_off = reason is AlertReason.SILENT and (edge.faulty or edge.repeats)
        edge.repeats = edge.repeats + 1 if backs_off else 0
        is_reportable = self._is_reportable(edge, now)
        self._idle_until(
            edge, self._after_failure(edge, reason, now, was_stable=stable, is_reportable=is_reportable)
        )
        if is_reportable:
            failing = sum(other.outcomes > 0 and not other.streak for other in self.edges.values())
            # a subject with a state file keeps the time of the batch for its restart
            self._steps.append(Faulty(edge, refused and failing == 1 and not may_resume(edge.subject)))

    def _after_failure(
        self, edge: Edge, reason: AlertReason, now: float, *, was_stable: bool, is_reportable: bool
    ) -> float:
        """Return when to probe a subject whose probe has just failed."""
        settings, refused = self._settings, reason is AlertReason.REFUSED
        if refused and not is_reportable:
            return max(now, edge.sent_at + settings.probe_retry)
        if was_stable and reason is AlertReason.SILENT:
            return now
        intervals = backoff(1, edge.repeats - BACKOFF_AFTER, LONGEST_PAUSE)
        skipped = SKIPPED_PER_REFUSAL * self._delays.skipped_probes(now) if refused else 0
        return max(now, edge.sent_at + settings.probe_interval * (intervals + skipped))

    def _start_next(self, probed: Edge, now: float) -> None:
        """End an edge's turn in the slow start.

        With L observers connected, the root learns of any failure and asks the others. So from then on, a
        busy member skips as many intervals between its connections as between its probes.
        """
        probed.starts_slowly = False
        interval = self._settings.probe_interval
        turn = min(slow_start.ROUND_TRIPS * (now - probed.sent_at), interval)
        if sum(not edge.starts_slowly for edge in self.edges.values()) >= self._settings.l:
            turn += self._delays.skipped_probes(now) * interval
        if (edge := slow_start.find_next(self.edges.values())) is not None and edge.deferred < inf:
            self._schedule(edge, max(now, probed.sent_at + turn))

    def _record_failure(self, edge: Edge, reason: AlertReason, now: float) -> None:
        endpoint, refused = edge.subject.endpoint, reason is AlertReason.REFUSED
        unhealthy = reason is not AlertReason.SILENT
        if not (unhealthy or self._links.is_silent(endpoint)):
            self._steps.append(Missed(edge, edge.sent_at))
        for _ in range(self._delays.count_failures(edge, now, refused=refused)):
            edge.record(False, now, self._settings.probe_interval)
            if refused:
                self._links.on_refused(endpoint)
            else:
                self._links.record(endpoint, edge.sent_at, answered=unhealthy, healthy=not unhealthy)
        edge.failed_by, edge.refused_at = reason, now if refused else inf

    def _align(self, size: int) -> None:
        """Take the phase of this member's group. The groups divide the period of stable subjects evenly."""
        if self._tick_origin is not None:
            period = 2 * self._settings.probe_interval
            groups = 1 + floor(size * TIMEOUT_PER_MEMBER / self._settings.probe_timeout)
            self._phase = self._tick_origin % period + floor(self._share * groups) / groups * period

    def _next_tick(self, after: float, every: int = 1) -> float:
        """Return this member's next probe time. Probing all subjects together saves wake-ups."""
        interval = every * self._settings.probe_interval
        return self._phase + (floor((after - self._phase) / interval) + 1) * interval

    def _idle_until(self, edge: Edge, until: float) -> None:
        edge.phase = IDLE
        self._schedule(edge, until)

    def _schedule(self, edge: Edge, at: float) -> None:
        edge.at = at
        self._order += 1
        heappush(self._heap, (at, self._order, edge))

    def _rebuild_heap(self) -> None:
        self._heap = sorted((edge.at, order, edge) for order, edge in enumerate(self.edges.values()))
        self._order = len(self._heap)
