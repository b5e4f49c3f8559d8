"""Forcing: the processes that answer a roll call continue as a new cluster, at an operator's request."""

from collections.abc import Sequence

from rapid.detection.delays import TIMEOUT_PER_LAG
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.context import Context
from rapid.protocol.founding_rules import Rule
from rapid.protocol.messages import Probe, ProbeAck
from rapid.protocol.outputs import ForceNewClusterRejected
from rapid.protocol.roll_call import RollCall

TIMEOUT = 4.0
"""How long the roll call lasts, in probe timeouts."""
FOLLOW_UP_TIMEOUT = 14.0
"""How long the roll call lasts in a cluster that was just forced, whose members must first receive its
view."""
QUORUM_TIMEOUT = 2.0
"""The probe timeouts after which the request is rejected, if a quorum has answered."""
PROBE_INTERVAL = 0.25
"""The time between two probes of a silent process, in probe timeouts."""
REPEATS = 3
"""How often the roll call is restarted because the view has changed."""


class Forcing:
    """Probes all members of a configuration, to force a new cluster of those that answer.

    An evicted process asks ``peers`` instead, and continues alone if none of them is in a cluster. The
    founder of a forced cluster probes once more, as a ``follow_up`` that no operator waits for: when too few
    members have followed to reach a quorum, it forces another cluster of those that have. ``due`` is the next
    time to :meth:`wake`.
    """

    def __init__(
        self,
        context: Context,
        configuration: Configuration,
        now: float,
        *,
        peers: Sequence[Endpoint] | None = None,
        follow_up: bool = False,
    ) -> None:
        self._context = context
        self.peers = peers
        self.follow_up = follow_up
        self._repeats = 0
        self._member_elsewhere: Probe | ProbeAck | None = None
        self._begin(configuration, now)

    def _begin(self, configuration: Configuration, now: float) -> None:
        self.roll = RollCall(configuration)
        self.roll.present.add(self._context.me)
        self._began = self.due = now

    def on_heard(self, message: Probe | ProbeAck) -> None:
        """Record a peer's answer before a new cluster is forced.

        A member notes that the peer still runs. An evicted process notes if the peer is in a cluster.
        """
        if self.peers is None and isinstance(message, ProbeAck):
            self.roll.record(message)
        elif self.peers is not None and message.size:
            self._member_elsewhere = message

    def on_installed(self, configuration: Configuration, now: float) -> bool:
        """Probe the members of a new configuration; return False if forcing a cluster is now rejected."""
        self._repeats += 1
        if self.follow_up or self._repeats > REPEATS:
            self.reject(
                "the view kept changing while its members were asked: try again if the quorum stays lost"
            )
            return False
        self._begin(configuration, now)
        return True

    def wake(self, now: float) -> bool:
        """Probe the peers that have not answered yet; return whether the wait for answers is over."""
        context, roll = self._context, self.roll
        everyone = (*roll.configuration.members, *roll.configuration.seats)
        silent = [process for process in everyone if process.endpoint not in roll.present]
        timeout, lag = context.settings.probe_timeout, TIMEOUT_PER_LAG * context.delays.lag(now)
        if self.peers is None and roll.has_quorum and not self.follow_up:
            ends = self._began + QUORUM_TIMEOUT * timeout
        else:
            ends = self._began + (FOLLOW_UP_TIMEOUT if self.follow_up else TIMEOUT) * timeout + lag
        if now >= ends or (self.peers is None and not silent):
            return True
        for peer in self.peers or ():
            context.probe_address(peer)
        for process in silent if self.peers is None else ():
            context.probe(process)
        self.due = min(ends, now + PROBE_INTERVAL * timeout)
        return False

    def conclude(self) -> list[Member] | None:
        """Return the members of the new cluster, or None after rejecting the request."""
        if (reason := self._refusal()) is not None:
            self.reject(reason)
            return None
        old, me = self.roll.configuration, self._context.member
        others = [one for one in (*old.members, *old.seats) if one.endpoint != me.endpoint]
        return [me, *(one for one in others if one.endpoint in self.roll.present)]

    def reject(self, reason: str) -> None:
        if not self.follow_up:
            self._context.outbox.notify(ForceNewClusterRejected(reason))

    def _refusal(self) -> str | None:
        roll, old = self.roll, self.roll.configuration
        if (other := self._member_elsewhere) is not None:
            return (
                f"{other.sender} is a member of cluster {other.cluster_id}, which has size {other.size}:"
                " this process was evicted and will rejoin that cluster automatically; if that cluster has"
                " no quorum either, force a new cluster there"
            )
        awaits_seeds = self._context.decide_work(self._context.now) is Rule.GATHER
        if self.peers is None and roll.has_quorum and not awaits_seeds:
            return (
                f"{roll.answering_voters} of the {old.voter_count} voters of version {old.version} answer: "
                "they are a quorum and need no new cluster"
            )
        if roll.ahead:
            endpoint, version = next(iter(roll.ahead.items()))
            return (
                f"{endpoint} is at version {version}, and this member is still at version {old.version}: "
                "try again once it has caught up"
            )
        return None
