"""Checks the arguments of a schedule, and creates its ticks."""

from datetime import tzinfo
from logging import WARNING

from rapid._base.arguments import require_number
from rapid._base.log import log
from rapid._member.ticks.cron_syntax import find_long_step, read_cron
from rapid._member.ticks.rules import CronTicks, PeriodicTicks, Ticks
from rapid._member.ticks.zones import describe_zone, load_zone
from rapid.durations import Duration, to_seconds
from rapid.errors import SettingsError

YEAR = 366 * 86400


def _read_seconds(field: str, value: Duration) -> float:
    if isinstance(value, bool):  # it would count as 1 or 0 seconds
        raise SettingsError(field, f"expected a duration, such as '5m', got {value}")
    require_number(field, seconds := to_seconds(field, value))
    return seconds


def read_duration(field: str, value: Duration) -> float:
    seconds = _read_seconds(field, value)
    if not 0 < seconds <= YEAR:
        raise SettingsError(field, f"must be greater than 0 and at most a year, got {seconds} s")
    return seconds


def create_ticks(
    name: str, every: Duration | None, cron: str | None, timezone: str | tzinfo, shortest: float
) -> tuple[Ticks, tzinfo]:
    zone = load_zone(timezone)
    if cron is not None:
        if every is not None:
            raise SettingsError("cron", "not allowed with every; give one of them")
        if (named := read_cron(cron)[1]) is not None:
            given, zone = describe_zone(zone), load_zone(named)
            if given not in ("UTC", describe_zone(zone)):
                raise SettingsError(
                    "timezone", f"got {given}, but cron names the time zone {named}; give only one of them"
                )
        ticks = CronTicks(cron, zone)
        if (problem := find_long_step(cron)) is not None:
            remedy = "for a period use every="
            log.report(
                WARNING, "a schedule has a doubtful argument", schedule=name, reason=problem, remedy=remedy
            )
        return ticks, zone
    if every is None:
        raise SettingsError("every", "missing; give every=SECONDS or cron='*/5 * * * *'")
    if isinstance(every, str) and (every.startswith("@") or "*" in every):
        raise SettingsError("every", f"{every!r:.120} is a cron expression; pass it as cron=")
    seconds = _read_seconds("every", every)
    if not shortest <= seconds <= YEAR:
        raise SettingsError(
            "every",
            f"must be between {shortest:g} s and a year, because each tick causes a view change; got"
            f" {seconds} s",
        )
    return PeriodicTicks(seconds), zone
