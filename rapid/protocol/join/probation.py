"""The probation of a repeatedly evicted process: its links must work for a period, without interruption."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from math import ceil, inf

from rapid.detection.failure_detector import FailureDetector, WindowedDetector
from rapid.overlay.configuration import SEATED_VOTERS, Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.context import ANY_NODE, Context
from rapid.protocol.join.rejoin_check import FIRST_SEQUENCE, find_observers, rejoin_targets
from rapid.protocol.messages import ConfigurationRequest, Probe, ProbeAck

PACE = 2
"""The probe intervals between two rounds, as between the probes of an idle member."""
MEMBERS_PER_INTERVAL = 10
"""A process on probation fetches the view of N members at most once in N / this many probe intervals."""


class Probation:
    """Keeps a repeatedly evicted process from rejoining until its links have worked for a whole period.

    The process probes its future observers, and restarts the period whenever they would remove it. The test
    is stricter than theirs, so that a marginal link does not pass by chance: each lost message counts, and
    one failure less suffices. ``view`` is kept up to date, because an observer that has failed is as silent
    as one behind a broken link. ``due`` is the next time to :meth:`wake`.
    """

    def __init__(self, context: Context, evictions: int, period: float) -> None:
        assert context.configuration is not None, "it was evicted"
        self._context, self._settings = context, context.settings
        self.evictions, self._period = evictions, period
        self.due = self._ends = inf
        self._timeout = self._settings.probe_timeout
        self.obstacle = ""
        """Why the period was interrupted; empty once a round has succeeded again."""
        self.informant: Endpoint | None = None
        """The member that was last asked for its view."""
        self._fetch_at = -inf
        self._sequence = 2 * FIRST_SEQUENCE
        self._probed: Sequence[Endpoint] = ()
        """The peers of the present round; none between two rounds."""
        self._asked: dict[int, Endpoint] = {}
        self._has_quorum = self._has_ended = False
        """Whether an answer to this round shows a working cluster, and whether one shows a lost one."""
        self._prober: Endpoint | None = None
        self._detectors: dict[Endpoint, FailureDetector] = {}
        self._wider: Sequence[Endpoint] = ()
        """Further peers for the next round, in case all observers are gone."""
        self._follow(context.configuration)

    @property
    def remaining(self) -> float:
        """The seconds for which the links must still work."""
        return max(0.0, min(self._period, self._ends - self._context.now))

    @property
    def reason(self) -> str:
        """Why this evicted process may not rejoin yet."""
        return (
            f"it was evicted {self.evictions} times in a row, so its links must work for another "
            f"{ceil(self.remaining)} s without interruption"
        )

    @property
    def is_needed(self) -> bool:
        """Whether the cluster has too few voters to do without this one."""
        present = self.view.voter_count - len(self.view.seats)
        return self._context.identity.preferred.votes and present < SEATED_VOTERS

    def begin(self, now: float) -> None:
        """Start or resume the probes that test this evicted process's links before it may rejoin.

        After an interruption, the period for which the links must work starts with the next answered probes.
        """
        self.due = now
        if not self.obstacle:
            self._context.stats["rejoins_damped"] += 1
            self._ends = now + self._period

    def on_ack(self, ack: ProbeAck, now: float) -> None:
        """Count an answer to this round, and fetch the view of a member that has a newer one."""
        if ack.sequence not in self._asked:
            return
        if ack.applicant_passed is not False:
            del self._asked[ack.sequence]
        context, view = self._context, self.view
        if ack.cluster_id != view.cluster_id or (ack.quorum_lost and ack.version >= view.version):
            self._has_ended = True
        elif ack.size and not ack.quorum_lost:
            self._has_quorum = True
            if ack.version > view.version and now >= self._fetch_at:
                self.informant = ack.sender
                self._fetch_at = now + self._settings.probe_interval * ack.size / MEMBERS_PER_INTERVAL
                request = ConfigurationRequest(context.me, view.cluster_id, None, context.node_id)
                context.outbox.send(ack.sender, request)

    def on_view(self, view: Configuration) -> bool:
        """Return whether ``view`` is a newer one of this cluster; if so, probe the future observers in it."""
        if is_newer := view.cluster_id == self.view.cluster_id and view.version > self.view.version:
            self._follow(view)
        return is_newer

    def on_probed(self, sender: Endpoint) -> None:
        """Remember a member that has probed this process, to ask it for its view after an interruption."""
        self._prober = sender

    def wake(self, now: float, slow_timeout: float = 0.0) -> bool:
        """Send or evaluate a round of probes; return whether the probation has ended or was interrupted.

        The answers get the time of :attr:`Damping.slow_timeout`, if that is longer than usual.
        """
        if now < self.due:
            return False
        self._timeout = max(self._settings.probe_timeout, slow_timeout)
        if not self._probed or now > self.due + self._settings.probe_timeout:
            # after a pause of this process, the answers may still be unread
            self._has_quorum = self._has_ended = False
            self._probe((*self._detectors, *self._wider), now)
            return False
        if self.is_needed or (self._has_ended and not self._has_quorum):
            self.obstacle = ""
            return True  # a cluster that has ended may need this process to found the next one
        missed = [peer for peer in self._asked.values() if peer in self._detectors]
        for observer in self._probed:
            if observer in self._detectors:
                self._detectors[observer].record(observer not in missed, now)
        if self._would_remove(faulty := [peer for peer, one in self._detectors.items() if one.faulty]):
            self._interrupt(faulty)
            return True
        if self._would_remove(missed):
            self._probe(missed, now)
            return False
        self.obstacle, self._ends = "", min(self._ends, now + self._period)
        self._probed, self.due = (), min(now + PACE * self._settings.probe_interval, self._ends)
        return now >= self._ends

    def _follow(self, view: Configuration) -> None:
        self.view = view
        self._observers = find_observers(self._context, view)
        make = WindowedDetector(self._settings.detector_window, max(1, self._settings.detector_failures - 1))
        self._detectors = {observer: self._detectors.get(observer) or make() for observer in self._observers}

    def _would_remove(self, reporters: Sequence[Endpoint]) -> bool:
        """Return whether reports by these observers would reach L rings. A single reporter does not count."""
        rings = sum(observer in reporters for observer in self._observers)
        return rings >= self._settings.l and len(reporters) >= min(2, len(self._detectors))

    def _interrupt(self, faulty: Sequence[Endpoint]) -> None:
        context = self._context
        context.stats["probations_restarted"] += self._ends < inf
        what = "probes or health checks fail at" if self._has_quorum else "none of these addresses answers:"
        self.obstacle = f"{what} {', '.join(map(str, faulty))}"
        self._detectors = {}
        self._follow(self.view)
        self._wider = (*rejoin_targets(context, self.view.endpoints), self._prober or context.me)
        self._ends, self._probed, self.due = inf, (), inf

    def _probe(self, peers: Iterable[Endpoint], now: float) -> None:
        context = self._context
        self._probed = [peer for peer in dict.fromkeys(peers) if peer != context.me]
        self._asked, self._wider = dict(enumerate(self._probed, self._sequence)), ()
        self._sequence += len(self._asked)
        is_checked = context.observer_checks.is_checked
        applicant = replace(context.identity.preferred, node_id=context.node_id) if is_checked else None
        for sequence, peer in self._asked.items():
            probe = Probe(context.me, ANY_NODE, sequence, *context.position(), applicant=applicant)
            context.outbox.send(peer, probe)
        self.due = now + self._timeout
