"""A cohort: the joiners that this process verifies in one epoch, arranged in trees of sponsors."""

from collections.abc import Hashable, Iterator

from rapid.overlay import memory_size
from rapid.overlay.member import Endpoint, Member

FANOUT = 8
"""How many joiners one process probes, and later sends the first view."""
HEIGHT = 3
"""The height at which a tree is complete. It then has 585 joiners."""
ROOM = 32 * 1024 * 1024
"""The memory budget for a cohort, in bytes: 16,000 joiners, or 10,000 with 1 kB of metadata each."""


class Entry:
    """A joiner of a mass join, in the tree of sponsors that probe each other for the seed.

    ``token`` is its connection, if it has asked this process. ``sponsor`` is the joiner that probes it; None
    means this process. It is ``reached`` once it has answered its sponsor, and ``verified`` when its sponsor
    is verified as well. So a chain of working links leads from this process to every verified joiner.
    """

    __slots__ = ("member", "reached", "sponsor", "token", "verified", "children")

    def __init__(self, member: Member, token: Hashable | None) -> None:
        self.member = member
        self.token = token
        self.sponsor: Entry | None = None
        self.children: list[Entry] = []
        self.reached = False
        self.verified = False


class SponsorTrees:
    """The joiners of a mass join by address, in trees of sponsors. A newer process replaces an older one.

    Trees grow from the leaves: a newcomer sponsors earlier joiners. So its connection is needed only for a
    moment, and a seed need not keep thousands open.
    """

    def __init__(self, room: int = ROOM) -> None:
        self._room = room
        self._entries: dict[Endpoint, Entry] = {}
        self._roots: list[list[Entry]] = [[] for _ in range(HEIGHT + 1)]
        """The joiners that nobody probes yet, by the height of their trees."""
        self._unverified: dict[Endpoint, Entry] = {}

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries.values())

    def at(self, endpoint: Endpoint) -> Entry | None:
        return self._entries.get(endpoint)

    def find(self, member: Member) -> Entry | None:
        """Return the joiner with this member's address and node id, or None."""
        entry = self._entries.get(member.endpoint)
        return entry if entry is not None and entry.member.node_id == member.node_id else None

    def add(self, member: Member, token: Hashable | None) -> Entry | None:
        """Add a joiner for this process to probe. Return None if the memory budget is exhausted."""
        self.remove(member.endpoint)
        size = memory_size.of_joiner(member)
        if size > self._room:
            return None
        self._room -= size
        entry = self._entries[member.endpoint] = self._unverified[member.endpoint] = Entry(member, token)
        return entry

    def remove(self, endpoint: Endpoint) -> None:
        if (entry := self._entries.pop(endpoint, None)) is not None:
            self._unverified.pop(endpoint, None)
            self._room += memory_size.of_joiner(entry.member)

    def exclude(self, entry: Entry) -> None:
        """Never verify this joiner. It stays known, so a sponsor's late report does not bring it back."""
        entry.reached = False
        self._unverified.pop(entry.member.endpoint, None)

    def place(self, newcomer: Entry) -> list[Entry]:
        """Make a new joiner the sponsor of earlier ones if enough lack one; return those it must probe."""
        full = next((height for height in range(HEIGHT) if len(self._roots[height]) >= FANOUT), None)
        if full is None:
            self._roots[0].append(newcomer)
            return []
        entries, self._roots[full] = self._roots[full], []
        self._roots[full + 1].append(newcomer)
        for entry in entries:
            entry.sponsor = newcomer
        return self._present(entries)

    def take_roots(self, least: int = 0) -> list[Entry]:
        """Return the unsponsored joiners that head a sponsor tree of height ``least`` or more.

        The caller probes them, so no later joiner becomes their sponsor.
        """
        roots = [root for level in self._roots[least:] for root in level]
        self._roots[least:] = [[] for _ in range(least, HEIGHT + 1)]
        return self._present(roots)

    def _present(self, entries: list[Entry]) -> list[Entry]:
        """Return the joiners that still wait to be verified."""
        return [entry for entry in entries if self._unverified.get(entry.member.endpoint) is entry]

    def confirm(self, entry: Entry, sponsor: Entry | None) -> list[Entry]:
        """Record that a joiner has answered its sponsor (None: this process); return the newly verified.

        A joiner is verified once a chain of answered probes leads to it from this process.
        """
        if not self._present([entry]) or (entry.reached and entry.sponsor is sponsor):
            return []
        entry.reached, entry.sponsor = True, sponsor
        if sponsor is not None and not sponsor.verified:
            sponsor.children.append(entry)
            return []
        verified = [entry]
        for above in verified:
            above.verified = True
            del self._unverified[above.member.endpoint]
            waiting, above.children = dict.fromkeys(above.children), []
            verified += self._present([one for one in waiting if one.sponsor is above])
        return verified

    def stranded(self) -> list[Entry]:
        """Return the unverified joiners whose sponsor has not reached them, or is unreached or gone."""
        return [
            entry
            for entry in self._unverified.values()
            if entry.sponsor is not None
            and not (entry.reached and entry.sponsor.reached and self.find(entry.sponsor.member) is not None)
        ]
