"""Decides whom a client dials next. It has no I/O and no clock of its own.

One rule covers every kind of address. **Three lists take turns: the members of the last view, the addresses
that have served this client, and the seeds. In each list, the address that has rested for longest goes
first.** The members spread the load. The other lists keep a thousand unreachable members from delaying the
only route that works, and sixty stale seeds likewise.

No failure rules an address out, because a balancer or a name may lead to another process each time. The
address only rests, and the longer the search has taken, the longer the rest.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from math import inf
from random import Random

from rapid._base.listing import list_some
from rapid._member.runtime.clients import SILENCE
from rapid.overlay.bounded import BoundedDict
from rapid.overlay.member import Endpoint
from rapid.protocol.reasons import Reason
from rapid.settings import Settings

STAGGER = 1.0
"""Seconds for which a silent address delays the next one. If many clients start or move at once, a shorter
wait makes each of them dial every server. Several silent addresses share this time."""
SHORTEST_STAGGER = 0.05
"""The shortest such delay, which bounds the number of open attempts."""
CROWDED_STAGGER = 2.0
"""The further delay by an address that has completed the handshake."""
LONGEST_ATTEMPT, LONG_ATTEMPTS = 20.0, 8
"""The seconds that an attempt may take, and how many may do so. If clients gave up on crowded servers sooner,
these would do nothing but shake hands in vain."""
REDIAL = 1.5
"""Seconds, for each of its open attempts, after which a balancer that has worked is dialled again."""
REST = 0.25
"""The rest of a failed address, as a share of the search's duration, within these bounds:"""
SHORTEST_REST, LONGEST_REST = 0.25, 4.0
"""Multiples of ``join_attempt_timeout``."""
DIALS_PER_REST = 32
"""The most attempts during one rest, so that a long outage of a large cluster costs little."""
DIAGNOSE_EVERY = 5.0
"""Seconds between two further connections that find out why an address closes connections."""
NO_QUORUM_FOR = 3.0
"""Seconds for which servers must keep reporting a lost quorum. A single report may come from a voter that is
resuming from its state file."""
ERRORS_KEPT = 1024


class Search:
    """One search for a server, from the end of the last stream until a server confirms a current view."""

    def __init__(self, settings: Settings, random: Random, now: float) -> None:
        self._unit, self._random, self._began = settings.join_attempt_timeout, random, now
        self._turn = 0
        self._rests_until: dict[Endpoint, float] = {}
        self._diagnosed_at: dict[Endpoint, float] = {}
        self._dials = Counter[Endpoint]()
        self._first_address = random.getrandbits(16)
        self._open: list[tuple[Endpoint, float]] = []
        self._errors = BoundedDict[Endpoint, Reason](ERRORS_KEPT)
        self._no_quorum_since = inf
        self.has_lost_quorum = False
        """Whether the servers that answer have lost their quorum."""

    def choose(
        self, members: Sequence[Endpoint], served: Collection[Endpoint], seeds: Sequence[Endpoint], now: float
    ) -> Endpoint | float:
        """Return the address to dial now, or else the time at which the first rest ends."""
        known = [address for address in served if address in seeds or address in members]
        lists, earliest = (members, known, seeds), inf
        for _ in lists:
            addresses, self._turn = lists[self._turn], (self._turn + 1) % len(lists)
            rests = [self._rests_until.get(address, -inf) for address in addresses]
            first = min(rests, default=inf)
            if first <= now:
                chosen = self._random.choice([a for a, t in zip(addresses, rests, strict=True) if t == first])
                self._begin(chosen, now, may_balance=chosen in known and chosen not in members)
                return chosen
            earliest = min(earliest, first)
        return earliest

    def _begin(self, address: Endpoint, now: float, *, may_balance: bool) -> None:
        self._dials[address] += 1
        self._open.append((address, now))
        # a balancer may have passed each open attempt to a dead backend
        attempts = sum(other == address for other, _ in self._open)
        self._rests_until[address] = now + REDIAL * attempts if may_balance else inf

    def rest(self, now: float) -> float:
        """Return the seconds for which an address that fails now is left alone, at most."""
        return min(max(REST * (now - self._began), SHORTEST_REST * self._unit), LONGEST_REST * self._unit)

    def gap(self, now: float) -> float:
        """Return the fewest seconds between two attempts."""
        return self.rest(now) / DIALS_PER_REST

    @property
    def stagger(self) -> float:
        """The most seconds to wait for the newest attempt, before the next one begins."""
        return max(SHORTEST_STAGGER, STAGGER / max(1, len(self._open)))

    @property
    def timeout(self) -> float:
        """The seconds that the newest attempt may take. Only a few get long, because each holds a socket."""
        return LONGEST_ATTEMPT if len(self._open) <= LONG_ATTEMPTS else SILENCE

    def rotation(self, address: Endpoint) -> int:
        """Return a number that grows with each attempt, so that the hosts behind one name take turns."""
        return self._first_address + self._dials[address]

    def may_diagnose(self, address: Endpoint, now: float) -> bool:
        """Return whether to ask why an address closes connections. A crowded server is spared at first."""
        last = self._diagnosed_at.get(address, -inf)
        if self._dials[address] < 2 or now < last + DIAGNOSE_EVERY:
            return False
        self._diagnosed_at[address] = now
        return True

    def fail(self, address: Endpoint, error: Reason, now: float, *, is_vague: bool = False) -> None:
        """Record a failed attempt, or the end of the last server. A vague error replaces no other."""
        if attempt := next((attempt for attempt in self._open if attempt[0] == address), None):
            self._open.remove(attempt)
        # at random, because the other clients search too
        self._rests_until[address] = now + self.rest(now) * self._random.uniform(0.5, 1)
        if not (is_vague and address in self._errors):
            self._errors[address] = error

    def hear_of_lost_quorum(self, now: float) -> None:
        """Record that a server reports a lost quorum."""
        self._no_quorum_since = min(self._no_quorum_since, now)
        self.has_lost_quorum = now >= self._no_quorum_since + NO_QUORUM_FOR

    def list_errors(self, now: float) -> dict[str, Reason]:
        """Return each distinct error, by the addresses that have it."""
        silent = {address: Reason("timed out") for address, since in self._open if now >= since + STAGGER}
        addresses = defaultdict[Reason, list[Endpoint]](list)
        for address, error in (silent | self._errors).items():
            addresses[error].append(address)
        # the order of the attempts is random, and would change the text
        ordered = sorted(addresses.items(), key=lambda item: min(item[1]))
        return {list_some(sorted(found)): error for error, found in ordered}
