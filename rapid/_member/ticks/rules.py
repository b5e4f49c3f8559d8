"""The ticks of a schedule, as whole microseconds since the Unix epoch."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, tzinfo
from itertools import islice, takewhile
from typing import Protocol

from rapid._member.runtime.services.clock import wall_clock_ns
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
    """The rule as records store it. Different spellings of it give the same text."""

    def find_next(self, after: int) -> int:
        """Return the first tick after this instant."""
        ...

    def count(self, after: int, until: int) -> int:
        """Return the number of ticks after one instant, up to and including a later one."""
        ...


class PeriodicTicks:
    """The multiples of a period."""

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
        """The last search and its result. An owner asks for the same tick every second."""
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
        for found in self._search(self._expression, to_datetime(after, self._zone)):
            # within a repeated hour the search may return a time of the first pass
            if (tick := round(found.timestamp()) * SECOND) > after:
                yield tick


def read_rule(rule: str) -> Ticks | None:
    """Return the ticks of a stored rule; None if this process lacks its time zone or the extra ``cron``."""
    try:
        if rule.startswith("every "):
            return PeriodicTicks(float(rule.split()[1]))
        expression, _, zone = rule.rpartition(" ")
        return CronTicks(expression, load_zone(zone if zone == "UTC" else zone.removeprefix("UTC")))
    except (SettingsError, ValueError):
        return None


def to_datetime(tick: int, zone: tzinfo) -> datetime:
    return localize(EPOCH + timedelta(microseconds=tick), zone)
