"""Probes joiners, so that an observer reports only those that it has reached.

An observer that lacks descriptors, ports or buffers for the probe asks the other observers to report on its
rings, which they do only if they have reached the joiner.

The probe is padded to 9 kB to detect paths that lose large packets. A joiner behind such a path would
otherwise become a voter but never receive its view.
"""

from collections.abc import Hashable, Sequence
from heapq import heappop, heappush
from math import inf
from typing import NamedTuple

from rapid.detection.alert import AlertReason
from rapid.overlay import memory_size
from rapid.overlay.member import Endpoint, Member
from rapid.settings import Settings

ATTEMPTS = 10
"""The number of probes before a silent joiner is rejected."""
PROBED = 256
"""The maximum number of joiners probed at once. Anyone may ask to join, and each probe needs a connection."""
ROOM = 32 * 1024 * 1024
"""The memory budget for joiners, in bytes: 16,000 joiners, or 10,000 with 1 kB of metadata each."""


class Joiner:
    """A process that has asked this member to observe it."""

    __slots__ = ("answered", "attempts", "at", "reason", "member", "reached", "relay", "token", "version")

    def __init__(self, member: Member, version: int, token: Hashable | None) -> None:
        self.member = member
        self.relay: Endpoint | None = None
        self.version = version
        self.token = token
        self.answered = False
        self.reached = False
        self.reason = AlertReason.SILENT
        """The reason to report if its probes fail."""
        self.attempts = 0
        self.at = inf

    def replace(self, member: Member) -> None:
        """Switch to a new process at the same endpoint.

        The probe schedule stays, so restarts add no probes.
        """
        self.member = member
        self.token = self.relay = None
        self.answered = self.reached = False
        self.reason = AlertReason.SILENT
        self.attempts = 0


class ProbeJoiner(NamedTuple):
    """Send this joiner a probe."""

    member: Member


class CheckJoiner(NamedTuple):
    """Have the application check this joiner, which has answered its probe."""

    member: Member


class Verified(NamedTuple):
    """This joiner has answered and is healthy: it may be reported."""

    joiner: Joiner


class Unreachable(NamedTuple):
    """This joiner has not answered, or is not healthy; it was removed."""

    joiner: Joiner
    reason: AlertReason


type Step = ProbeJoiner | CheckJoiner | Verified | Unreachable
NOTHING: Sequence[Step] = ()


class JoinerProbes:
    """Decides when to probe each joiner, and when one is verified or unreachable.

    Each input returns the steps that follow from it, in order. With ``checks`` the application also checks
    the health of joiners that have answered. A newer process replaces an older one at the same address.
    ``room`` limits the memory for joiners, in bytes. ``due`` is the next time to :meth:`wake`.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        checks: bool = False,
        room: int = ROOM,
    ) -> None:
        self._settings = settings
        self._checks = checks
        self._joiners: dict[Endpoint, Joiner] = {}
        self._expected: dict[Endpoint, None] = {}
        """Joiners whose first probe may still be answered."""
        self._probed: dict[Endpoint, None] = {}
        """Joiners that are being probed."""
        self._waiting: dict[Endpoint, None] = {}
        """Joiners that wait to be probed, in order of arrival."""
        self._room = room
        self._heap: list[tuple[float, int, Joiner]] = []
        self._order = 0

    def __len__(self) -> int:
        return len(self._joiners)

    @property
    def expects_more(self) -> bool:
        """Whether further joiners may be verified any moment."""
        return bool(self._expected or self._waiting)

    @property
    def due(self) -> float:
        return self._heap[0][0] if self._heap else inf

    def admit(
        self,
        member: Member,
        version: int,
        token: Hashable | None,
        now: float,
        relay: Endpoint | None = None,
    ) -> Sequence[Step] | None:
        """Add a joiner that asks to be observed in the epoch ``version``, or update its connection.

        Return None, and change nothing, if the memory budget is exhausted.
        """
        joiner = self._joiners.get(member.endpoint)
        if joiner is None or joiner.member.node_id != member.node_id:
            before = memory_size.of_joiner(joiner.member) if joiner is not None else 0
            grown = memory_size.of_joiner(member) - before
            if grown > self._room:
                return None
            self._room -= grown
            if joiner is None:
                joiner = self._joiners[member.endpoint] = Joiner(member, version, token)
            else:
                joiner.replace(member)
        joiner.version = version
        joiner.token = token if token is not None else joiner.token
        joiner.relay = relay or joiner.relay
        if joiner.reached:
            return (Verified(joiner),)
        if joiner.at == inf and not joiner.answered:
            self._waiting[member.endpoint] = None
            self._start_waiting_probes(now)
        return NOTHING

    def on_answered(self, endpoint: Endpoint, node_id: bytes, now: float) -> Sequence[Step]:
        """Handle an ack from this address, if it is a joiner's."""
        joiner = self._joiners.get(endpoint)
        if joiner is None or joiner.member.node_id != node_id or joiner.answered:
            return NOTHING
        joiner.answered = True
        joiner.at = inf
        self._forget_probes(endpoint)
        self._start_waiting_probes(now)
        if self._checks:
            return (CheckJoiner(joiner.member),)
        joiner.reached = True
        return (Verified(joiner),)

    def at(self, endpoint: Endpoint) -> Joiner | None:
        return self._joiners.get(endpoint)

    def find(self, member: Member) -> Joiner | None:
        """Return the record of this process, or None if it is not a joiner here."""
        joiner = self._joiners.get(member.endpoint)
        return joiner if joiner is not None and joiner.member.node_id == member.node_id else None

    def on_refused(self, endpoint: Endpoint, reason: AlertReason = AlertReason.REFUSED) -> None:
        """Remember why a connection did not open, as the reason if the joiner stays silent."""
        joiner = self._joiners.get(endpoint)
        if joiner is not None:
            joiner.reason = reason

    def on_health_checked(
        self, endpoint: Endpoint, node_id: bytes, passed: bool, now: float
    ) -> Sequence[Step]:
        """Handle the result of a health check, if it is a joiner's."""
        joiner = self._joiners.get(endpoint)
        if joiner is None or joiner.member.node_id != node_id or not joiner.answered or joiner.reached:
            return NOTHING
        if passed:
            joiner.reached = True
            return (Verified(joiner),)
        self._drop(joiner)
        self._start_waiting_probes(now)
        return (Unreachable(joiner, AlertReason.UNHEALTHY),)

    def take(self, version: float, now: float) -> list[Joiner]:
        """Remove and return the joiners that have asked for an earlier epoch, in order of arrival."""
        taken = [joiner for joiner in self._joiners.values() if joiner.version < version]
        for joiner in taken:
            self._drop(joiner)
        self._start_waiting_probes(now)
        return taken

    def forget(self, endpoint: Endpoint, node_id: bytes, now: float) -> bool | None:
        """Remove a joiner that has given up, unless it was reported.

        Return whether it was reported, or None if it is unknown."""
        joiner = self._joiners.get(endpoint)
        if joiner is None or joiner.member.node_id != node_id:
            return None
        if not joiner.reached:
            self._drop(joiner)
            self._start_waiting_probes(now)
        return joiner.reached

    @property
    def verified(self) -> Sequence[Verified]:
        """A ``Verified`` step for each verified joiner, so that it is reported again in a new epoch."""
        return [Verified(joiner) for joiner in self._joiners.values() if joiner.reached]

    def wake(self, now: float) -> Sequence[Step]:
        """Return a probe for each joiner that is due, and drop those that have used all attempts."""
        steps: list[Step] = []
        while self._heap and self._heap[0][0] <= now:
            at, _, joiner = heappop(self._heap)
            if joiner.at != at or self._joiners.get(joiner.member.endpoint) is not joiner:
                continue
            if joiner.attempts >= ATTEMPTS:
                self._drop(joiner)
                self._start_waiting_probes(now)
                steps.append(Unreachable(joiner, joiner.reason))
                continue
            joiner.attempts += 1
            if joiner.attempts > 1:
                self._expected.pop(joiner.member.endpoint, None)
            self._schedule(joiner, now + self._settings.probe_timeout / 2)
            steps.append(ProbeJoiner(joiner.member))
        return steps

    def _start_waiting_probes(self, now: float) -> None:
        """Begin to probe waiting joiners, up to ``PROBED`` at a time."""
        while self._waiting and len(self._probed) < PROBED:
            endpoint = next(iter(self._waiting))
            del self._waiting[endpoint]
            self._probed[endpoint] = self._expected[endpoint] = None
            self._schedule(self._joiners[endpoint], now)

    def _forget_probes(self, endpoint: Endpoint) -> None:
        self._expected.pop(endpoint, None)
        self._probed.pop(endpoint, None)
        self._waiting.pop(endpoint, None)

    def _schedule(self, joiner: Joiner, at: float) -> None:
        joiner.at = at
        self._order += 1
        heappush(self._heap, (at, self._order, joiner))

    def _drop(self, joiner: Joiner) -> None:
        del self._joiners[joiner.member.endpoint]
        self._forget_probes(joiner.member.endpoint)
        self._room += memory_size.of_joiner(joiner.member)
