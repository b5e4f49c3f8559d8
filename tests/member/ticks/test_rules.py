"""When the ticks of a schedule fall."""

from datetime import UTC, datetime, timedelta, tzinfo

import pytest
import pytz
from dateutil import tz

from rapid._member.ticks.rules import COUNT_LIMIT, SECOND, CronTicks, PeriodicTicks, read_rule, to_datetime
from rapid._member.ticks.zones import load_zone
from rapid.errors import SettingsError
from tests.support.markers import SLOW

BERLIN = load_zone("Europe/Berlin")


class WithoutFold(tzinfo):
    """Berlin in 2026, written as before Python 3.6."""

    def utcoffset(self, moment):
        return timedelta(hours=1) + self.dst(moment)

    def dst(self, moment):
        is_summer = datetime(2026, 3, 29, 2) <= moment.replace(tzinfo=None) < datetime(2026, 10, 25, 2)
        return timedelta(hours=is_summer)


def instant(text):
    return int(datetime.fromisoformat(text).timestamp()) * SECOND


def test_a_period_counts_from_the_unix_epoch():
    ticks = PeriodicTicks(7)
    assert [ticks.find_next(after * SECOND) // SECOND for after in (0, 6, 7, 700)] == [7, 7, 14, 707]
    assert ticks.count(7 * SECOND, 21 * SECOND) == 2
    assert PeriodicTicks(1.1).find_next(11 * 10**14) == 11 * 10**14 + 1_100_000


@pytest.mark.parametrize(
    ("cron", "after", "expected"),
    [
        ("30 2 * * *", "2026-03-28T12:00+01:00", ["03-29T03:00+02:00", "03-30T02:30+02:00"]),
        ("30 2 * * *", "2026-10-24T12:00+02:00", ["10-25T02:30+02:00", "10-26T02:30+01:00"]),
        ("30 2 * * *", "2026-10-25T02:10+01:00", ["10-26T02:30+01:00"]),
        ("30 * * * *", "2026-10-25T02:00+02:00", ["10-25T02:30+02:00", "10-25T02:30+01:00"]),
        ("30 * * * *", "2026-03-29T01:00+01:00", ["03-29T01:30+01:00", "03-29T03:30+02:00"]),
        ("@daily", "2026-01-01T00:00+01:00", ["01-02T00:00+01:00"]),
    ],
)
@pytest.mark.parametrize(
    "zone", [BERLIN, pytz.timezone("Europe/Berlin"), tz.gettz("Europe/Berlin"), WithoutFold()]
)
def test_daylight_saving_neither_repeats_nor_skips_a_fixed_time(zone, cron, after, expected):
    ticks, tick = CronTicks(cron, zone), instant(after)
    for text in expected:
        tick = ticks.find_next(tick)
        assert to_datetime(tick, zone).isoformat(timespec="minutes") == f"2026-{text}"


def test_counting_the_ticks_of_a_cron_expression_is_bounded():
    ticks = CronTicks("*/5 * * * *", UTC)
    assert ticks.count(0, 3600 * SECOND) == 12
    assert ticks.count(0, instant("2026-01-01T00:00Z")) == COUNT_LIMIT


@pytest.mark.parametrize("name", ["Australia/Lord_Howe", "America/Santiago", "Europe/Dublin"])
@pytest.mark.parametrize("cron", ["15 2 * * *", "0 0 * * *", pytest.param("* 2 1-7 4,10 0", marks=SLOW)])
def test_a_zone_of_pytz_gives_the_instants_of_its_name_for_a_whole_year(name, cron):
    ticks, expected = CronTicks(cron, pytz.timezone(name)), CronTicks(cron, load_zone(name))
    assert ticks.rule == expected.rule
    tick = instant("2026-01-01T00:00Z")
    while tick < instant("2027-01-01T00:00Z"):
        assert ticks.find_next(tick) == expected.find_next(tick)
        tick = expected.find_next(tick)


@pytest.mark.parametrize(
    ("typed", "plain"),
    [
        ("0 9 * * sat-sun", "0 9 * * 6-7"),
        ("0 9 * * Monday-Friday", "0 9 * * 1-5"),
        ("0 9 * * sun-tues", "0 9 * * 0-2"),
        ("0 9 ? JAN MON#2", "0 9 * 1 1#2"),
        ("0 9 L * ?", "0 9 l * *"),
        ("# daily\n0\t9 * * *  # report\n", "0 9 * * *"),
        ("'0 9 * * *'", "0 9 * * *"),
        ("CRON_TZ=UTC @Daily", "0 0 * * *"),
    ],
)
def test_ordinary_spellings_give_one_rule(typed, plain):
    assert CronTicks(typed, UTC).rule == f"{plain} UTC"


@pytest.mark.parametrize("zone", ["utc", "europe/berlin", "America/New York", "-03:30"])
def test_a_stored_rule_gives_its_ticks_again(zone):
    ticks = CronTicks("0 9 * * *", load_zone(zone))
    assert read_rule(ticks.rule).find_next(10**15) == ticks.find_next(10**15)
    assert read_rule(PeriodicTicks(86400.000001).rule).find_next(0) == 86400_000001


@pytest.mark.parametrize("name", ["GMT+2", "UTC+2", "gmt-5"])
def test_no_zone_with_the_opposite_sign_is_recommended(name):
    with pytest.raises(SettingsError, match="disagree on the sign"):
        load_zone(name)
