"""Enumerates the cases, and says which of them the manual promises to end without an operator."""

from itertools import combinations, permutations
from typing import NamedTuple

SIZES = (2, 3, 4, 5)
ABSENCES = ("refusing", "silent", "cut off")
"""A host without a process, a host without power, and a running one behind a partition."""


class Style(NamedTuple):
    """Each host lists ``all`` hosts, the ``others``, or only the ``first``, and expects so many."""

    lists: str
    expected: int

    def seeds(self, host, size):
        return [
            one
            for one in range(1 if self.lists == "first" else size)
            if self.lists != "others" or one != host
        ]


class Case(NamedTuple):
    """The hosts start in ``order``. With ``restarted``, they all form a cluster first, and these restart.

    The ``absent`` host never starts, or else fails: with the restarts, or so early that it is ``removed``.
    With ``cuts_founder``, the founder is cut off as it founds.
    """

    size: int
    style: Style
    order: tuple[int, ...]
    absent: int | None = None
    absence: str = ""
    restarted: tuple[int, ...] = ()
    removed: bool = False
    cuts_founder: bool = False

    @property
    def present(self):
        return [host for host in range(self.size) if host != self.absent]

    @property
    def must_heal(self):
        """Whether Discovery promises one cluster of the present hosts."""
        if self.cuts_founder:
            return False
        lists, expected = self.style
        has_seed = lists != "first" or self.absent != 0
        if self.restarted:
            voters = self.size - self.removed
            survivors = len(self.present) - len(self.restarted)
            if 2 * survivors > voters:
                return has_seed
            if survivors and 2 * len(self.restarted) < voters:
                return False  # the absent host may live
            if survivors and expected == 1 and lists == "all" and self.absence == "refusing":
                return True
        if expected == 1:
            return lists != "others" and self.absent != 0
        has_survivor = 0 < len(self.restarted) < len(self.present)
        if lists == "others" and self.absence in ABSENCES[1:] and not has_survivor:
            return False  # the absent host may have no seeds, and so a cluster of its own
        has_majority = lists == "first" or 2 * len(self.present) > self.size
        return has_seed and has_majority and len(self.present) >= expected


def styles(size):
    majority = size // 2 + 1
    found = [Style(lists, expected) for lists in ("all", "others", "first") for expected in (1, majority)]
    return list(dict.fromkeys([*found, Style("all", size)]))


def subsets(hosts):
    return [some for count in range(1, len(hosts) + 1) for some in combinations(hosts, count)]


def starts(size, style):
    """Yield each order of starts, with each absent host."""
    hosts = range(size)
    for order in permutations(hosts):
        yield Case(size, style, order)
    for absent in hosts:
        for order in permutations(host for host in hosts if host != absent):
            yield from (Case(size, style, order, absent, absence) for absence in ABSENCES[:2])


def restarts(size, style):
    """Yield each set of restarts, with each absent host."""
    if style == Style("others", 1):
        return  # no cluster forms
    hosts = tuple(range(size))
    for restarted in subsets(hosts):
        yield Case(size, style, hosts, restarted=restarted)
        for absent in (host for host in hosts if host not in restarted):
            for absence in ABSENCES:
                yield Case(size, style, hosts, absent, absence, restarted)
                if size > 2:  # one of two cannot remove the other
                    yield Case(size, style, hosts, absent, absence, restarted, removed=True)


def cut_founders(size, style):
    """Yield each set of restarts that ends the cluster, with a partition around the next founder."""
    for case in restarts(size, style):
        is_plain = case.absent is None or (case.removed and case.absence == "refusing")
        if is_plain and 2 * len(case.restarted) >= size - case.removed:
            yield case._replace(cuts_founder=True)


KINDS = (starts, restarts, cut_founders)
