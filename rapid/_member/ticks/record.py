"""The agreed value that records which ticks of a schedule have started, and pure functions that update it."""

import json
from functools import lru_cache
from typing import NamedTuple

from rapid._member.ticks.rules import SECOND, Ticks, read_rule
from rapid.overlay.agreed_values import ERA, NAMES_LIMIT
from rapid.views.view import View

PREFIX = "schedule/"
"""Precedes a schedule's name in the names of its record and of its singleton."""
VERSION = 2
"""The version of the record's format. Version 1 has only the first three fields."""
SPANS = 4
"""The most time spans in a record. Beyond that, the two closest spans are merged."""
UNKNOWN_SPAN = 3600 * SECOND
"""A record of version 1 has no spans, so all ticks within this time before its last one count as started."""

type Span = tuple[int, int]


class Progress(NamedTuple):
    """The agreed record of how far a schedule has run. Instants are microseconds since the Unix epoch."""

    tick: int
    """Every tick up to this instant was claimed or missed."""
    claim: str = ""
    """Identifies the write that claimed ``tick``."""
    unfinished: bool = False
    """Whether the next owner must repeat ``tick``."""
    version: int = 1
    rule: str = ""
    job: str = ""
    era: str = ""
    """The cluster and its era at the time of the write; see :func:`find_era`."""
    since: int = 0
    """The instant from which this record accounts for every tick."""
    passed: int = 0
    """The ticks up to this instant were missed while the job of ``tick`` ran."""
    spans: tuple[Span, ...] = ()
    """The inclusive time spans whose ticks may have started. Such a span is *closed*: its ticks never start
    again, even if ``tick`` moves back."""

    def encode(self) -> bytes:
        return json.dumps(self._asdict(), separators=(",", ":")).encode()

    @staticmethod
    @lru_cache(2 * NAMES_LIMIT)
    def decode(data: bytes) -> Progress:
        """Read a stored record, ignoring the keys that later versions may add."""
        fields = json.loads(data)
        fields["spans"] = tuple((first, last) for first, last in fields.get("spans", ()))
        return Progress(**{name: fields[name] for name in Progress._fields if name in fields})

    @property
    def position(self) -> int:
        """The instant after which the next tick falls."""
        return max(self.tick, self.passed)

    def move_to(self, instant: int) -> Progress:
        """Return a copy of the record whose next tick falls after ``instant``, with no run in progress."""
        return self._replace(tick=instant, claim="", unfinished=False, passed=0)

    def close(self, *spans: Span) -> Progress:
        """Return a copy of the record in which the ticks of these time spans count as started too."""
        joined: list[Span] = []
        for first, last in sorted((*self.spans, *spans)):
            if joined and first <= joined[-1][1] + 1:
                joined[-1] = joined[-1][0], max(joined[-1][1], last)
            elif first <= last:
                joined.append((first, last))
        while len(joined) > SPANS:
            at = min(range(1, len(joined)), key=lambda at: joined[at][0] - joined[at - 1][1])
            joined[at - 1 : at + 1] = [(joined[at - 1][0], joined[at][1])]
        return self._replace(spans=tuple(joined))

    def start(self, ticks: Ticks, tick: int, claim: str, *, unfinished: bool) -> Progress:
        """Return a copy of the record in which this tick has started; ``claim`` identifies who started it."""
        before = max((last for _, last in self.spans if last < tick), default=None)
        first = before if before is not None and ticks.find_next(before) >= tick else tick
        return self.move_to(tick).close((first, tick))._replace(claim=claim, unfinished=unfinished)

    def find_open(self, ticks: Ticks, after: int) -> int:
        """Return the first tick after an instant that has certainly not started."""
        tick = ticks.find_next(after)
        for first, last in self.spans:
            if first <= tick <= last:
                tick = ticks.find_next(last)
        return tick

    def is_ahead(self, ticks: Ticks, tick: int) -> bool:
        """Return whether a tick can still start. A record of another cluster may have closed a later tick."""
        return self.find_open(ticks, max(self.position, tick - 1)) == tick

    def count_open(self, ticks: Ticks, after: int, until: int) -> int:
        """Count the ticks after one instant and up to another that have certainly not started."""
        count = 0
        for first, last in (*self.spans, (until + 1, until)):
            if after < (end := min(first - 1, until)):
                count += ticks.count(after, end)
            after = max(after, last)
        return count


class Missed(NamedTuple):
    """Ticks that a schedule skips: their number, the first of them, and the reason."""

    number: int
    first: int
    reason: str


def find_missed(record: Progress, ticks: Ticks | None, until: int, reason: str) -> list[Missed]:
    """Return the ticks up to ``until`` that a schedule has yet to start, marked as missed for ``reason``."""
    if ticks is None or not (number := record.count_open(ticks, record.position, until)):
        return []
    return [Missed(number, record.find_open(ticks, record.position), reason)]


def find_era(view: View) -> str:
    """Return the cluster id and the era as one text, which changes if another cluster may have run ticks.

    See "Ticks" in docs/internals/ownership.md.
    """
    era = view.agreed_values.get(ERA)
    return f"{view.cluster_id}/{0 if era is None else era.revision}"


def may_be_outdated(record: Progress, view: View) -> bool:
    """Return whether another cluster may have started ticks that the record does not show."""
    if view.agreed_values.get(ERA) is None:
        if len(view.agreed_values) >= NAMES_LIMIT:
            return True  # a new era would have found no room
        if not record.era:
            return False
    return record.era != find_era(view)


def adopt(
    record: Progress, view: View, ticks: Ticks, job: str, owned_since: int
) -> tuple[Progress, list[Missed]]:
    """Update a record for the schedule's new owner, and return it with the ticks that must be skipped."""
    missed: list[Missed] = []
    rule = record.rule
    if record.version < VERSION:
        past = (0, min(record.tick, owned_since))
        record = record.close(past, (record.tick - UNKNOWN_SPAN, record.tick))
    if not rule:  # if the claimed tick does not fit this rule, the record had another rule
        rule = "unknown" if record.claim and ticks.find_next(record.tick - 1) != record.tick else ticks.rule
    if record.position < owned_since:
        earlier = ticks if rule == ticks.rule else read_rule(rule)
        if may_be_outdated(record, view):
            missed = find_missed(record, earlier, owned_since, "another cluster may have run them")
            if missed or earlier is not ticks:
                record = record.close((record.position, owned_since)).move_to(owned_since)
        elif earlier is not ticks:
            missed = find_missed(record, earlier, owned_since, "the rule has changed")
            record = record.move_to(owned_since)
    return record._replace(version=VERSION, rule=ticks.rule, job=job, era=find_era(view)), missed


def merge(record: Progress | None, former: Progress, ticks: Ticks) -> tuple[Progress, list[Missed]]:
    """Merge a schedule's record from a former cluster into the current one; also return the missed ticks."""
    if record is None:
        return former._replace(era=former.era or "former"), []
    missed: list[Missed] = []
    if former.since < record.since:
        missed = find_missed(former, ticks, record.since, "they were due while one cluster replaced another")
        record = record._replace(since=former.since)
    if former.position > record.position:  # the clocks differ, or both clusters have worked
        record = record.close(*former.spans, (former.tick, former.tick))
    return record, missed
