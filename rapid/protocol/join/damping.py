"""Flap damping: decides for how long the links of a repeatedly evicted process must work before it rejoins.

The paper removes a faulty member once, because its members never rejoin. Ours do, so a lasting fault would
otherwise change the view for ever. The evicted process damps itself, and the cluster stores nothing about it.
Each answer to its probes says whether the sender has seen noise or an outage, and how long that member waits
for probes if the network is slow.

A probation stops ``rejoin_timeout``: without damping the process would be a member. After an interruption,
the first answer of a member starts the timeout anew, because the process would learn of its eviction then.
"""

from math import inf

from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.join.probation import Probation
from rapid.protocol.messages import ProbeAck

FIRST_PERIOD = 30
"""The shortest period, in probe intervals. It outlasts the good phase of the paper's flip-flop."""
GROWTH = 1.5
"""The factor from the last period, or the last stay in the view if that was longer, to the next period."""
BRIEF_STAY = 50
"""The probe intervals below which a stay in the cluster is brief."""
DAMPED_FROM = 3
"""The number of consecutive evictions from which damping begins, if the last stay was brief."""
ALWAYS_DAMPED_FROM = 5
"""The number of consecutive evictions from which damping begins even after a longer stay."""
PAUSE_MEMORY = 10
"""The probe intervals for which a member may still be evicted for a pause that has ended."""
TROUBLE_MEMORY = 60
"""The probe intervals for which a member tells others of an outage or of noise that has ended."""


class Damping:
    """Keeps a repeatedly evicted process from rejoining until its links have worked for a growing period.

    It counts the evictions that the process's own links or its health have caused.

    A stay of ``settings.rejoin_damping`` resets the count. The process knows its own pauses. But its own bad
    link looks to it like a bad network, so the members have to tell it which of the two it was.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._interval = context.settings.probe_interval
        self._evictions = 0
        self._period = 0.0
        self._before = 0, 0.0
        """The values of ``_evictions`` and ``_period`` before the last eviction."""
        self._entered_at = self._heard_at = 0.0
        self._paused_at = self._troubled_at = -inf
        self._troubled: dict[Endpoint, bool] = {}
        """What each member has said of the network since the last eviction."""
        self._timeouts: dict[Endpoint, float] = {}
        """How long each of them waits for a probe, if its network is slow."""

    # -- as a member

    def on_entered(self, now: float) -> None:
        """Record that this process has become a member, which starts the measurement of its stay."""
        self._entered_at = self._heard_at = now
        self._timeouts.clear()

    def on_member_heard(self, now: float) -> None:
        """Count the stay up to this contact with a member. The eviction itself may be learned much later."""
        self._heard_at = now

    def on_paused(self, now: float) -> None:
        """Record that this process has not run for a while."""
        self._paused_at = now

    def follow_network(self, now: float) -> None:
        """Record ``now`` as a time of network trouble if most links are noisy, or an outage just ended."""
        links = self._context.delays.links
        if links.is_degraded(now) or links.may_be_stalled(self._context.me, now):
            self._troubled_at = now

    def is_troubled(self, now: float) -> bool:
        """Return whether this member has lately seen noise or an outage."""
        return now < self._troubled_at + TROUBLE_MEMORY * self._interval

    # -- after an eviction

    def on_evicted(self) -> Probation | None:
        """Count an eviction; return the link test that this process must pass to rejoin, if any."""
        stay, longest = self._heard_at - self._entered_at, self._context.settings.rejoin_damping
        if stay >= longest:
            self._evictions, self._period = 0, 0.0
        self._before = self._evictions, self._period
        self._troubled.clear()
        if self._paused_at > self._heard_at - PAUSE_MEMORY * self._interval:
            return None
        self._evictions += 1
        is_brief = stay < BRIEF_STAY * self._interval
        if self._period or self._evictions >= (DAMPED_FROM if is_brief else ALWAYS_DAMPED_FROM):
            self._period = min(max(FIRST_PERIOD * self._interval, GROWTH * max(self._period, stay)), longest)
        probation = Probation(self._context, self._evictions, self._period) if self._period else None
        return None if probation is None or probation.is_needed else probation

    def draw_pause(self) -> float:
        """Return the seconds until the first check of the links. The jitter spreads the checks of a group."""
        context = self._context
        return (
            context.settings.join_backoff * (4 if self._evictions == 2 else 1) * (0.5 + context.rng.random())
        )

    def on_ack(self, ack: ProbeAck) -> None:
        """Record whether an answering member has seen a bad network, and how long it waits for probes."""
        if ack.size and not ack.quorum_lost and self._context.is_known(ack.sender):
            self._troubled[ack.sender] = ack.sender_network_is_troubled
            self._timeouts[ack.sender] = ack.timeout

    @property
    def slow_timeout(self) -> float:
        """The seconds that most members wait for a probe in a slow network; 0 if it is not slow."""
        return sorted(self._timeouts.values())[(len(self._timeouts) - 1) // 2] if self._timeouts else 0.0

    def pardon(self) -> bool:
        """Uncount the last eviction if most members blame the network, and return whether they do."""
        # a single one may only share this process' fault
        if is_pardoned := sum(self._troubled.values()) > max(1, len(self._troubled) // 2):
            self._evictions, self._period = self._before
        return is_pardoned
