"""The first phase of an epoch's gossip in a large cluster: entries are collected along a tree."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from math import inf

from rapid.consensus.statements import FAST, Vote
from rapid.detection.alert import Alert
from rapid.detection.cut_detector import CutDetector
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.epoch.agreement import hold_up
from rapid.protocol.epoch.gossip import DIVERSION_TIMEOUT, GATHERING, Gossip, GossipEntry

PROPOSAL_FANOUT = 3
"""The number of subjects to which a member passes a proposal. It only has to reach a fast quorum."""


class Convergecast:
    """Sends alerts and fast votes to one parent only, until they have met at the root.

    The root is the first member to have all alerts. Its proposal spreads along the overlay together with the
    alerts behind it, so that each member proposes the same cut by itself. The votes go to the root in the
    same way. A member thus sends a few messages per change, where flooding takes several rounds.

    Anything else ends this phase, and the gossip floods all entries: a second proposal, a classic round, a
    write, flooded gossip of a peer, or a timeout without a proposal or without a decision.
    """

    def __init__(
        self, context: Context, configuration: Configuration, detector: CutDetector, gossip: Gossip
    ) -> None:
        self._context = context
        self._delays = context.delays
        self._configuration = configuration
        self._detector = detector
        self._gossip = gossip
        gossip.divert = self._take
        self._entries: list[Alert | Vote] = []
        """The entries for the root."""
        self._subjects: set[Endpoint] = set()
        """The subjects of all alerts so far."""
        self._delayed_since = inf
        self._parent: Endpoint | None = None
        self._route: tuple[Endpoint, list[Endpoint]] | None = None
        """The root and the candidates for which ``_parent`` was chosen."""
        self._sent = 0
        """How many entries the parent has."""
        self._last = -inf
        self._send_at = inf
        self._began = self._ends_at = inf
        self._timeout = DIVERSION_TIMEOUT * context.settings.fast_round_timeout
        self._proposal: tuple[Cut, Endpoint | None] | None = None
        """The first proposal and its source, until it is passed on."""
        self._proposed: set[Endpoint] | None = None
        """The subjects of that proposal."""
        self.informed: set[Endpoint] = set()
        """The subjects that are known to hold the first proposal."""
        self.due: float = inf

    @property
    def is_active(self) -> bool:
        return self._gossip.divert is not None

    @property
    def follows(self) -> bool:
        """Whether this member sees only a part of the alerts, and so leaves the proposal to the root."""
        return self.is_active and find_root(self._configuration, self._detector.reported) != self._context.me

    def delay_proposal(self, now: float) -> float:
        """Return until when to wait for further alerts, after new ones have arrived; infinite for no wait.

        All members follow the first proposal, so the root batches the alerts of the cluster as each member
        does its own. Other members see only a part of them, and wait longer. A single planned change does not
        wait.

        Busy members pass alerts on late, and a proposal that lacks some ends in a flood. So the wait grows
        with the lag, at the root only while a member has too few reports to hold the proposal up itself.
        """
        reported, settings = self._detector.reported, self._context.settings
        if not self.is_active or (len(self._subjects) == 1 and not reported):
            return inf
        self._delayed_since = min(self._delayed_since, now)
        until = self._delayed_since + settings.batch_max_delay
        if find_root(self._configuration, reported) != self._context.me:
            until += 2 * self._delays.gossip_pause(now)
        else:
            until = min(until, now + settings.batch_idle_window)
            if len(reported) > len(self._detector.failing):
                until += self._delays.gossip_pause(now)
        return until if until > now else inf

    def end(self, now: float) -> None:
        """Have the gossip flood all entries from now on. Idempotent."""
        if self.is_active:
            self._context.stats["gossip_floods"] += 1
            self._entries, self._proposal, self.due = [], None, inf
            self._gossip.flood(now)

    def wake(self, now: float) -> None:
        """Pass a new proposal on, and send the parent the entries that it lacks."""
        if now < self.due:
            return
        if now >= self._ends_at:
            self._ends_at = self._deadline(now)  # the lag may have grown
        if now >= self._ends_at:
            self.end(now)
            return
        reported = set(self._detector.reported)
        subjects = dict.fromkeys(self._configuration.subjects(self._context.me))
        healthy = [subject for subject in subjects if subject not in reported]
        if self._proposal is not None:
            self._pass_on(*self._proposal, healthy)
            self._proposal = None
        if now >= self._send_at:
            self._send_at, self._last = inf, now
            self._send_up(find_root(self._configuration, reported), healthy)
        self.due = min(self._send_at, self._ends_at)

    def _take(self, entry: GossipEntry, source: Endpoint | None, now: float) -> None:
        """Schedule a new entry of the gossip."""
        if isinstance(entry, Cut) and self._proposed is None:
            self._proposal = entry, source
            self._proposed = {removal.endpoint for removal in entry.removed}
            self._proposed.update(member.endpoint for member in (*entry.joined, *entry.updated))
            self._sent = sum(map(self._is_needed, self._entries[: self._sent]))
            self._entries = list(filter(self._is_needed, self._entries))
            self._began = self.due = now
            if (lease := self._context.lease).is_needed(now):  # none is granted until the decision
                allowed = hold_up(lease.duration, self._configuration.voter_count)
                self._timeout = min(self._timeout, allowed)
            self._ends_at = self._deadline(now)
        elif isinstance(entry, Alert) or (isinstance(entry, Vote) and entry.rank == FAST):
            if isinstance(entry, Alert):
                self._subjects.add(entry.subject.endpoint)
            if self._is_needed(entry):
                self._entries.append(entry)
                pause = GATHERING * self._context.settings.gossip_interval
                self._send_at = min(
                    self._send_at, max(now, self._last + pause) if source is None else now + pause
                )
            if self._ends_at == inf:
                self._began = now
                self._ends_at = self._deadline(now)
            self.due = min(self.due, self._send_at, self._ends_at)
        else:
            self.end(now)

    def _is_needed(self, entry: Alert | Vote) -> bool:
        """Return whether the root may lack this entry. It gets the alerts behind a proposal with it."""
        return isinstance(entry, Vote) or entry.subject.endpoint not in (self._proposed or ())

    def _deadline(self, now: float) -> float:
        """Return when to flood. That multiplies the load, so a busy member waits much longer."""
        return self._began + self._timeout * self._delays.patience(now) + self._delays.gossip_pause(now)

    def _pass_on(self, cut: Cut, source: Endpoint | None, healthy: list[Endpoint]) -> None:
        """Send a proposal with its alerts. Other alerts stay behind, because they could block its voters."""
        alerts = [alert for alert in self._gossip.alerts if not self._is_needed(alert)]
        targets = [subject for subject in healthy[:PROPOSAL_FANOUT] if subject != source]
        self._gossip.send_collected([*alerts, cut], targets)
        self.informed = set(healthy[:PROPOSAL_FANOUT])

    def _send_up(self, root: Endpoint, healthy: list[Endpoint]) -> None:
        if root == self._context.me:
            return
        if self._route != (root, healthy):
            self._route = root, healthy
            parent = find_parent(self._configuration, root, healthy)
            if parent != self._parent:
                self._parent, self._sent = parent, 0
        if self._parent is not None:
            self._gossip.send_collected(self._entries[self._sent :], [self._parent])
            self._sent = len(self._entries)


def find_root(configuration: Configuration, reported: Collection[Endpoint]) -> Endpoint:
    """Return the first voter that is not reported. It is also the first to coordinate a classic round."""
    return next((voter for voter in configuration.voters if voter not in reported), configuration.voters[0])


def find_parent(
    configuration: Configuration, root: Endpoint, subjects: Collection[Endpoint]
) -> Endpoint | None:
    """Return the subject that a breadth-first search from the root along the observers reaches first.

    All members search in the same order, so their choices form a tree with at most K children per member. The
    search ends after about N/K² members.
    """
    if root in subjects:
        return root
    seen, queue = {root}, deque([root])
    while queue and subjects:
        for observer in configuration.observers(queue.popleft()):
            if observer in subjects:
                return observer
            if observer not in seen:
                seen.add(observer)
                queue.append(observer)
    return None
