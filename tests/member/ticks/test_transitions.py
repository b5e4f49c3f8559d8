"""Around each change of a zone's offset, cron ticks as a daemon would that reads the clock every minute."""

from bisect import bisect_right
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo, available_timezones

import pytest
import pytz

from rapid._member.ticks.rules import SECOND, CronTicks
from rapid.errors import SettingsError

MINUTE, DAY = 60, 86400
WILDCARDS = {
    "*/15 * * * *": lambda at: at.minute % 15 == 0,
    "0 * * * *": lambda at: at.minute == 0,
    "50 * * * *": lambda at: at.minute == 50,
    "10 */2 * * *": lambda at: at.minute == 10 and at.hour % 2 == 0,
    "* */3 * * 0-3": lambda at: at.hour % 3 == 0 and at.isoweekday() % 7 <= 3,
    "*/20 0 * * *": lambda at: at.minute % 20 == 0 and at.hour == 0,
    "*/20 1,3 * * 0,5": lambda at: at.minute % 20 == 0 and at.hour in (1, 3) and at.isoweekday() in (5, 7),
    "*/20 2,23 * * 6": lambda at: at.minute % 20 == 0 and at.hour in (2, 23) and at.isoweekday() == 6,
    "*/30 * * * 0": lambda at: at.minute % 30 == 0 and at.isoweekday() == 7,
}
FIXED_TIMES = {
    "0 0 * * *": lambda at: at.minute == at.hour == 0,
    "15 2 * * *": lambda at: (at.hour, at.minute) == (2, 15),
    "0,50 0-3,23 * * *": lambda at: at.minute in (0, 50) and at.hour in (0, 1, 2, 3, 23),
    "30 1,23 * * 6": lambda at: at.minute == 30 and at.hour in (1, 23) and at.isoweekday() == 6,
}


def read_clock(zone, second):
    return datetime.fromtimestamp(second, zone).replace(tzinfo=None)


def list_transitions(zone, years):
    """Return the midnight of UTC before each change of the offset."""
    start, end = (int(datetime(year, 1, 1, tzinfo=UTC).timestamp()) for year in (years[0], years[-1] + 1))
    offsets = {day: datetime.fromtimestamp(day, zone).utcoffset() for day in range(start, end + 1, DAY)}
    return [day for day in range(start, end, DAY) if offsets[day] != offsets[day + DAY]]


def run_daemon(cron, readings):
    """Yield the seconds at which a job starts. A fixed time is due when the clock first reaches it."""
    reached = next(iter(readings.values()))
    for second, clock in readings.items():
        is_due = cron in WILDCARDS and WILDCARDS[cron](clock)
        while cron in FIXED_TIMES and reached < clock:
            reached += timedelta(minutes=1)
            is_due |= FIXED_TIMES[cron](reached)
        if is_due:
            yield second


def check_around(zone, day, stride=1):
    readings = {at: read_clock(zone, at) for at in range(day - DAY, day + 2 * DAY, MINUTE)}
    start, end = min(readings), max(readings)
    for cron in WILDCARDS | FIXED_TIMES:
        ticks, due = CronTicks(cron, zone), [at for at in run_daemon(cron, readings) if at > start]
        where = f"{cron} in {zone} near {read_clock(UTC, day)}"
        assert ticks.count(start * SECOND, end * SECOND) == len(due), where
        # backwards, so that each instant needs a search of its own, as after a failover
        for after in sorted({*due, *range(start, end, 25 * MINUTE)}, reverse=True)[::stride]:
            found, following = ticks.find_next(after * SECOND) // SECOND, due[bisect_right(due, after) :]
            assert found == following[0] if following else found > end, f"{where}, after {after}"


@pytest.mark.parametrize(
    "name",
    [
        "Europe/Berlin",
        "Australia/Lord_Howe",  # by half an hour
        "Pacific/Chatham",  # at 02:45
        "America/Santiago",  # at midnight
    ],
)
def test_ticks_follow_the_clock(name):
    zone = ZoneInfo(name)
    first, second = list_transitions(zone, [2026])
    check_around(zone, first, stride=11)
    check_around(zone, second, stride=11)


def test_an_expression_that_matches_only_skipped_times_is_refused():
    with pytest.raises(SettingsError, match="matches no date"):
        CronTicks("* 2 * 3 0L", ZoneInfo("Europe/Berlin"))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["Australia/Lord_Howe", "Pacific/Chatham", "America/Havana"])
def test_ticks_follow_the_clock_of_pytz(name):
    for day in list_transitions(ZoneInfo(name), [2026]):
        check_around(pytz.timezone(name), day)


@pytest.mark.slow
@pytest.mark.parametrize("stride", [37, pytest.param(1, marks=pytest.mark.verify)])
def test_ticks_follow_the_clock_in_every_zone(stride):
    """The years include Samoa's skipped day. Transitions that differ only in their week are tried once."""
    tried = set()
    for zone in map(ZoneInfo, sorted(available_timezones())):
        for day in list_transitions(zone, [2011]) + list_transitions(zone, range(2024, 2031)):
            clocks = (read_clock(zone, at) for at in range(day, day + DAY + 1, 15 * MINUTE))
            if (kind := tuple((clock.weekday(), clock.time()) for clock in clocks)) not in tried:
                tried.add(kind)
                check_around(zone, day, stride=stride)
    assert len(tried) > 50
