"""The joiners of one epoch that this process answers for, as a tree of sponsors and their wards."""

from __future__ import annotations

from collections.abc import Hashable, Iterator

from rapid.overlay import memory_size
from rapid.overlay.member import Endpoint, Member

WARDS = 8
"""How many joiners one process probes, and later sends the first view."""
HEIGHT = 3
"""The height at which a tree is complete. It then has 585 joiners."""
ROOM = 32 * 1024 * 1024
"""The memory budget for a cohort, in bytes: 16,000 joiners, or 10,000 with 1 kB of metadata each."""


class Ward:
    """A joiner in the tree.

    ``token`` is its connection, if it has asked this process. ``sponsor`` is the joiner that probes it; None
    means this process. It is ``reached`` once it has answered its sponsor, and ``verified`` when its sponsor
    is verified as well. So a chain of working links leads from this process to every verified joiner.
    """

    __slots__ = ("member", "reached", "sponsor", "token", "verified", "wards")

    def __init__(self, member: Member, token: Hashable | None) -> None:
        self.member = member
        self.token = token
        self.sponsor: Ward | None = None
        self.wards: list[Ward] = []
        self.reached = False
        self.verified = False


class Cohort:
    """The wards by address. A newer process replaces an older one.

    Trees grow from the leaves: a newcomer sponsors earlier joiners. So its connection is needed only for a
    moment, and a seed need not keep thousands open.
    """

    def __init__(self, room: int = ROOM) -> None:
        self._room = room
        self._wards: dict[Endpoint, Ward] = {}
        self._roots: list[list[Ward]] = [[] for _ in range(HEIGHT + 1)]
        """The wards that nobody probes yet, by the height of their trees."""
        self._unverified: dict[Endpoint, Ward] = {}

    def __iter__(self) -> Iterator[Ward]:
        return iter(self._wards.values())

    def at(self, endpoint: Endpoint) -> Ward | None:
        return self._wards.get(endpoint)

    def find(self, member: Member) -> Ward | None:
        """Return the ward with this member's address and node id, or None."""
        ward = self._wards.get(member.endpoint)
        return ward if ward is not None and ward.member.node_id == member.node_id else None

    def add(self, member: Member, token: Hashable | None) -> Ward | None:
        """Add a joiner for this process to probe. Return None if the memory budget is exhausted."""
        self.remove(member.endpoint)
        size = memory_size.of_joiner(member)
        if size > self._room:
            return None
        self._room -= size
        ward = self._wards[member.endpoint] = self._unverified[member.endpoint] = Ward(member, token)
        return ward

    def remove(self, endpoint: Endpoint) -> None:
        if (ward := self._wards.pop(endpoint, None)) is not None:
            self._unverified.pop(endpoint, None)
            self._room += memory_size.of_joiner(ward.member)

    def exclude(self, ward: Ward) -> None:
        """Never verify this ward. It stays known, so that a sponsor's late report does not bring it back."""
        ward.reached = False
        self._unverified.pop(ward.member.endpoint, None)

    def place(self, newcomer: Ward) -> list[Ward]:
        """Make a ward the root of a tree, and return the wards that it has to probe."""
        full = next((height for height in range(HEIGHT) if len(self._roots[height]) >= WARDS), None)
        if full is None:
            self._roots[0].append(newcomer)
            return []
        wards, self._roots[full] = self._roots[full], []
        self._roots[full + 1].append(newcomer)
        for ward in wards:
            ward.sponsor = newcomer
        return self._present(wards)

    def take_roots(self, least: int = 0) -> list[Ward]:
        """Return the roots of the trees of at least this height, which stop growing."""
        roots = [root for level in self._roots[least:] for root in level]
        self._roots[least:] = [[] for _ in range(least, HEIGHT + 1)]
        return self._present(roots)

    def _present(self, wards: list[Ward]) -> list[Ward]:
        """Return the wards that still wait to be verified."""
        return [ward for ward in wards if self._unverified.get(ward.member.endpoint) is ward]

    def confirm(self, ward: Ward, sponsor: Ward | None) -> list[Ward]:
        """Record that a sponsor, or this process, has reached a ward. Return the wards that this verifies."""
        if not self._present([ward]) or (ward.reached and ward.sponsor is sponsor):
            return []
        ward.reached, ward.sponsor = True, sponsor
        if sponsor is not None and not sponsor.verified:
            sponsor.wards.append(ward)
            return []
        verified = [ward]
        for above in verified:
            above.verified = True
            del self._unverified[above.member.endpoint]
            waiting, above.wards = dict.fromkeys(above.wards), []
            verified += self._present([one for one in waiting if one.sponsor is above])
        return verified

    def stranded(self) -> list[Ward]:
        """Return the wards at which a chain is broken: their sponsor is silent, or was not reached itself."""
        return [
            ward
            for ward in self._unverified.values()
            if ward.sponsor is not None
            and not (ward.reached and ward.sponsor.reached and self.find(ward.sponsor.member) is not None)
        ]
