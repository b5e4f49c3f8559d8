"""The ticks of a schedule, as whole microseconds since the Unix epoch."""

from collections import deque
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, tzinfo
from itertools import islice, takewhile
from typing import Protocol

from rapid._member.process.clock import wall_clock_ns
from rapid._member.ticks.cron_syntax import read_cron
from rapid._member.ticks.zones import describe_zone, localize, regularize
from rapid._member.ticks.zones import load_zone as load_zone
from rapid.errors import SettingsError

SECOND = 1_000_000
EPOCH = datetime.fromtimestamp(0, UTC)
COUNT_LIMIT = 10_000
"""The most ticks of a cron expression that are counted at once; each takes a search."""


class Ticks(Protocol):
    rule: str
    """The period or cron expression as records store it. Equivalent spellings give the same text."""

    def find_next(self, after: int) -> int:
        """Return the first tick after this instant."""
        ...

    def count(self, after: int, until: int) -> int:
        """Return the number of ticks after one instant, up to and including a later one."""
        ...


class PeriodicTicks:
    """Ticks at the multiples of a period, counted from the Unix epoch."""

    def __init__(self, seconds: float) -> None:
        self._period = round(seconds * SECOND)
        self.rule = f"every {self._period / SECOND:.15g} s"

    def find_next(self, after: int) -> int:
        return (after // self._period + 1) * self._period

    def count(self, after: int, until: int) -> int:
        return until // self._period - after // self._period


class CronTicks:
    """The instants that match a cron expression in a time zone, with the daylight saving rules of Debian."""

    def __init__(self, expression: str, zone: tzinfo) -> None:
        try:
            import cronsim
        except ModuleNotFoundError:
            raise SettingsError(
                "cron", "needs the package 'cronsim'; pip install 'rapid-membership[cron]'"
            ) from None
        self._expression = read_cron(expression)[0]
        self._zone = regularize(zone)
        self._search = cronsim.CronSim
        self._found = (0, 0)
        """The last argument and result of ``find_next``, since an owner asks for the same tick every
        second."""
        self.rule = f"{self._expression} {describe_zone(zone)}"
        try:
            self.find_next(wall_clock_ns() // 1000)
        except (cronsim.CronSimError, ValueError) as error:
            raise SettingsError("cron", f"{expression!r}: {str(error).lower()}") from None
        except StopIteration:
            raise SettingsError("cron", f"{expression!r} matches no date") from None

    def find_next(self, after: int) -> int:
        if not self._found[0] <= after < self._found[1]:
            self._found = after, next(self._iterate(after))
        return self._found[1]

    def count(self, after: int, until: int) -> int:
        if until <= after or self.find_next(after) > until:
            return 0
        return sum(
            1 for _ in islice(takewhile(lambda tick: tick <= until, self._iterate(after)), COUNT_LIMIT)
        )

    def _iterate(self, after: int) -> Iterator[int]:
        start = to_datetime(after, self._zone)
        if any(field.startswith("*") for field in self._expression.split()[:2]):
            found = self._follow_clock(start)
        else:  # a fixed time, which cronsim yields once even if the clock skips or repeats it
            found = (_to_ticks(time)[0] for time in self._search(self._expression, start))
        # within a repeated hour the search also finds times that have passed
        return (tick for tick in found if tick > after)

    def _follow_clock(self, start: datetime) -> Iterator[int]:
        """Yield each instant at which the zone's clock shows a matching time, in order.

        cronsim gets no zone here: it assumes that clocks change by whole hours, on the hour, after midnight.
        """
        first, second = _to_ticks(start)
        last = start.replace(tzinfo=None) - timedelta(microseconds=second - first)  # earlier times may recur
        repeats: deque[int] = deque()
        for time in self._search(self._expression, last):
            first, second = _to_ticks(time.replace(tzinfo=self._zone))
            if first <= second:
                while repeats and repeats[0] < first:
                    yield repeats.popleft()
                yield first
                repeats += [second] if first < second else []
                last = time
            elif time.year > last.year + 50:  # the clock skips every match; cronsim gives up as late
                return


def _to_ticks(time: datetime) -> list[int]:
    """Return both instants of a local time: ascending if the clock repeats it, descending if it skips it."""
    return [round(time.replace(fold=fold).timestamp()) * SECOND for fold in (0, 1)]


def read_rule(rule: str) -> Ticks | None:
    """Return the ticks of a stored rule; None if this process lacks its time zone or the extra ``cron``."""
    try:
        if rule.startswith("every "):
            return PeriodicTicks(float(rule.split()[1]))
        expression, _, zone = rule.rpartition(" ")
        return CronTicks(expression, load_zone(zone if zone == "UTC" else zone.removeprefix("UTC")))
    except SettingsError, ValueError:
        return None


def to_datetime(tick: int, zone: tzinfo) -> datetime:
    return localize(EPOCH + timedelta(microseconds=tick), zone)
