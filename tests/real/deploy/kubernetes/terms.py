"""Reads from the logs of application pods who worked on which shard, and when."""

import json
from collections.abc import Iterable, Iterator, Sequence
from math import inf
from typing import NamedTuple

from rapid import FencingToken
from tests.support.intervals import find_overlapping


class Term(NamedTuple):
    """One pod's uninterrupted work on one shard. ``end`` is infinite while the work continues."""

    shard: str
    pod: str
    token: FencingToken
    begin: float
    end: float


def read_terms(pod: str, log: str, exits: Sequence[float]) -> Iterator[Term]:
    """Yield the terms in a pod's log. A term whose end was not logged lasts until its container's exit."""
    begun: dict[str, Term] = {}
    # the last line may be incomplete
    for line in log.split("\n")[:-1]:
        match json.loads(line) if line.startswith('{"t"') else None:
            case {"event": "started", "shard": shard, "token": token, "t": at}:
                if shard in begun:
                    yield begun[shard]
                end = min((exited for exited in exits if exited >= at), default=inf)
                begun[shard] = Term(shard, pod, FencingToken.parse(token), at, end)
            case {"event": "stopped", "shard": shard, "t": at}:
                yield begun.pop(shard)._replace(end=at)
    yield from begun.values()


def overlaps(terms: Iterable[Term]) -> list[tuple[Term, Term]]:
    """Return the pairs of terms that worked on one shard at the same time, whatever their cluster ids."""
    pairs = find_overlapping(terms, lambda term: (term.begin, term.end))
    return [(one, other) for one, other in pairs if one.shard == other.shard]
