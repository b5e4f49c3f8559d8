"""The members of a configuration in pages, which cache the results of functions over their members.

A configuration shares all pages that a cut does not touch with its predecessor. So a result over all members,
such as the digest, is computed again only for the touched pages.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from rapid.overlay.member import Endpoint, Member
from rapid.overlay.ring_storage import Block, Ring
from rapid.overlay.steps import Work

type Summary[T] = Callable[[tuple[Member, ...]], T]
"""A pure function of a page's members. It is the key of its results, so define it at module level."""


class Page(dict[Summary[Any], Any]):
    """A run of consecutive members on ring 0, which caches the results of functions over those members.

    ``page[summary]`` computes ``summary(page.members)`` once.
    """

    __slots__ = ("block", "members")

    def __init__(self, block: Block, by_endpoint: Mapping[Endpoint, Member]) -> None:
        self.block = block
        self.members: tuple[Member, ...] = tuple(map(by_endpoint.__getitem__, block.endpoints))

    def __missing__[T](self, summary: Summary[T]) -> T:
        result = self[summary] = summary(self.members)
        return result


def count_entries(members: tuple[Member, ...]) -> int:
    """Return the number of entries in the metadata of these members."""
    return sum([len(member.metadata) for member in members])


def make_pages(
    ring: Ring,
    by_endpoint: Mapping[Endpoint, Member],
    summaries: Sequence[Summary[Any]],
    known: Iterable[Page] = (),
) -> Work[list[Page]]:
    """Divide the members into one :class:`Page` for each block of ring 0, reusing ``known`` pages.

    If there are several pages, each new one computes and caches the functions in ``summaries``.
    """
    by_block = {page.block: page for page in known}
    pages = []
    for block in ring.blocks:
        page = by_block.get(block)
        if page is None:
            page = Page(block, by_endpoint)
            if len(ring.blocks) > 1:  # a single page is cheap enough to summarise on demand
                for summary in summaries:
                    page[summary]
                yield (2 + len(summaries)) * len(page.members) + 2 * page[count_entries]
        pages.append(page)
    return pages
