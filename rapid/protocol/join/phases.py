"""The phases of an attempt to join.

A joiner begins in :class:`Asking`. A reply leads to :class:`Waiting` or :class:`Observed`, and their timeouts
lead back. :class:`Withdrawing` is final. :class:`Fetching` runs beside the others, since the view may never
arrive.
"""

from math import inf
from typing import NamedTuple

from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.join.join_round import JoinRound
from rapid.protocol.messages import (
    Admitted,
    ConfigurationRequest,
    EmbargoNotice,
    JoinReply,
    JoinStatus,
    Leaving,
)
from rapid.protocol.outbox import Outbox
from rapid.settings import Settings

ATTEMPT_LIMIT = (1 << 32) - 1
"""The highest attempt number on the wire. The next one is 1."""


class Asked(NamedTuple):
    """A seed that was sent a join request, and the deadline for its answer."""

    seed: Endpoint
    until: float


class Asking:
    """The joiner asks the peers of a round in turn, each when the previous one has answered or is slow.

    The other phases interrupt a round, which continues afterwards. ``attempt`` numbers the requests.
    """

    def __init__(self, settings: Settings, first: JoinRound) -> None:
        self._settings = settings
        self._pause = settings.join_backoff
        self.round = first
        self.attempt = 0
        self.pending: dict[int, Asked] = {}
        """The unanswered requests, by their numbers."""
        self.asked_at = self._extended_to = -inf
        self.refusals: set[Endpoint] = set()
        """The seeds that have refused this process in this round."""

    @property
    def may_continue(self) -> bool:
        """Whether there is a next peer to ask, or the round is over."""
        return bool(self.round) or not self.pending

    @property
    def next_timeout(self) -> float:
        return max(self._extended_to, min(asked.until for asked in self.pending.values()))

    def extend(self, until: float) -> float:
        """Let no request time out before this time, or an earlier extension. Return the later of the two."""
        self._extended_to = max(self._extended_to, until)
        return self._extended_to

    def ask_next(self, now: float) -> Endpoint:
        """Number a request to the next peer of the round, and return that peer."""
        seed, self.asked_at = self.round.take(), now
        self.attempt = self.attempt % ATTEMPT_LIMIT + 1
        self.pending[self.attempt] = Asked(seed, now + self._settings.join_attempt_timeout)
        return seed

    def awaits(self, peer: Endpoint) -> bool:
        """Return whether a request to this peer is unanswered."""
        return any(peer == asked.seed for asked in self.pending.values())

    def cancel(self, peer: Endpoint) -> None:
        """Expect no answer from this peer any more."""
        self.pending = {attempt: asked for attempt, asked in self.pending.items() if asked.seed != peer}

    def expire(self, now: float) -> list[Endpoint]:
        """Drop the requests that have timed out, and return their seeds."""
        expired = [number for number, one in self.pending.items() if max(one.until, self._extended_to) <= now]
        return [self.pending.pop(attempt).seed for attempt in expired]

    def back_off(self) -> float:
        """End this round of join requests, and return the mean pause before the next, in seconds."""
        self.refusals.clear()
        pause, self._pause = self._pause, min(2 * self._pause, self._settings.join_attempt_timeout)
        return pause

    def reset_backoff(self) -> None:
        self._pause = self._settings.join_backoff


class Waiting(NamedTuple):
    """The phase in which a joiner waits for a seed that is still joining, and spares the other seeds."""

    until: float


class Observed(NamedTuple):
    """The phase in which a joiner has asked its observers to report it, and waits for its admission."""

    until: float


class Target:
    """The cluster and version that a joiner last asked to enter, as a member's ``reply`` describes them."""

    def __init__(self, reply: JoinReply, cluster_id: ClusterId, now: float) -> None:
        self.cluster_id = cluster_id
        self.version = reply.version
        self.recent = reply.cluster_is_recent
        self.observers = dict.fromkeys((reply.sender, *reply.observers))
        """The members that may report this process, the relay among them."""
        self._embargo = reply.embargo
        self._received_at = now

    def embargo(self, now: float) -> EmbargoNotice | None:
        """Return the rest of the cluster's embargo."""
        if self._embargo is None:
            return None
        return self._embargo._replace(seconds=max(0.0, self._received_at + self._embargo.seconds - now))


class Fetching:
    """The joiner knows that it was ``admitted``, and requests the view unless another observer sends it."""

    def __init__(self, outbox: Outbox) -> None:
        self._outbox = outbox
        self.admitted: Admitted | None = None
        self.until = -inf
        """For a joiner that has given up, the time until which the requested view may still arrive."""

    def is_active(self, now: float) -> bool:
        return self.admitted is not None or now < self.until

    def request_view(self, member: Member) -> bool:
        """Request the view from the member that announced the admission; return False if none has."""
        admitted, self.admitted = self.admitted, None
        if admitted is not None:
            request = ConfigurationRequest(member.endpoint, admitted.cluster_id, None, member.node_id)
            self._outbox.send(admitted.sender, request)
        return admitted is not None


class Withdrawing:
    """The joiner has given up and tells its observers, which may still admit it ``until`` a deadline."""

    def __init__(
        self, outbox: Outbox, settings: Settings, target: Target, fetching: Fetching, until: float
    ) -> None:
        self._outbox = outbox
        self._interval = settings.join_attempt_timeout / 2
        self._target = target
        self._fetching = fetching
        self.until = until

    def repeat(self, member: Member, now: float) -> float:
        """Notify the observers, or request the view after an admission. Return when to do so again."""
        if self._fetching.request_view(member):
            self._fetching.until = now + self._interval
        else:
            leaving = Leaving(member.endpoint, member.node_id, self._target.cluster_id, self._target.version)
            for observer in self._target.observers:
                self._outbox.send(observer, leaving)
        return inf if now >= self.until else min(now + self._interval, self.until)

    def on_replied(self, reply: JoinReply, now: float) -> bool:
        """Handle a reply. End the wait and return True once no observer can still admit this process."""
        target = self._target
        if reply.cluster_id != target.cluster_id:
            return False
        if reply.status is JoinStatus.UNREACHABLE:
            for observer in reply.observers:
                target.observers.pop(observer, None)
        elif reply.status is JoinStatus.SAFE_TO_JOIN and reply.version > target.version:
            target.observers.clear()  # their reports have ended with their view
        if target.observers or self._fetching.is_active(now):
            return False
        self.until = now
        return True


type Phase = Asking | Waiting | Observed | Withdrawing
