"""Time zones of schedules: by name, or any ``tzinfo``."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import override
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError, available_timezones

from rapid.errors import SettingsError

DAY = timedelta(days=1)
_UTC_NAMES = ("utc", "z", "etc/utc")


def load_zone(zone: str | tzinfo) -> tzinfo:
    """Return the time zone with this IANA name, in any case, or this offset. UTC needs no database."""
    if isinstance(zone, tzinfo):
        return zone
    if not isinstance(zone, str):
        raise SettingsError("timezone", f"{zone!r}: expected a name such as 'Europe/Berlin', or a tzinfo")
    name = zone.strip()
    if name.lower() in _UTC_NAMES:
        return UTC
    if offset := re.fullmatch(r"([+-])([01]\d):?([0-5]\d)", name):
        return timezone(timedelta(hours=int(offset[1] + offset[2]), minutes=int(offset[1] + offset[3])))
    with suppress(ZoneInfoNotFoundError, ValueError, OSError):
        return ZoneInfo(name)
    known = {key.lower(): key for key in sorted(available_timezones())}
    wanted = name.lower().replace(" ", "_")
    if wanted in known:
        return ZoneInfo(known[wanted])
    if not known:
        advice = "this system has no time zones; install the package 'tzdata'"
    elif re.match(r"(utc|gmt)?_?[+-]\d", wanted):  # first, because Etc/GMT+2 lies west of UTC
        advice = "systems disagree on the sign of such offsets; write '+02:00' for two hours east of UTC"
    elif similar := [key for lower, key in known.items() if lower.endswith(f"/{wanted}")]:
        advice = f"write {similar[0]!r}"
    else:
        advice = "expected a name such as 'Europe/Berlin', not an abbreviation"
    raise SettingsError("timezone", f"unknown time zone {zone!r:.120}: {advice}")


def describe_zone(zone: tzinfo) -> str:
    """Return a name of a zone that is the same in every process."""
    for attribute in ("key", "zone"):  # of zoneinfo and of pytz
        if isinstance(name := getattr(zone, attribute, None), str):
            return "UTC" if name.lower() in _UTC_NAMES else name
    # other zones have no name, and their repr may hold an address
    offsets = dict.fromkeys(_find_offset(zone, datetime(2025, month, 15)) for month in (1, 7))
    return "/".join(str(timezone(offset)) for offset in offsets)


def localize(instant: datetime, zone: tzinfo) -> datetime:
    """Convert a UTC time to a zone, or to the zone's fixed offset if the zone cannot express that time."""
    with suppress(ValueError):
        local = instant.astimezone(zone)
        if local.astimezone(UTC) == instant:
            return local
    return instant.astimezone(timezone(_find_offset(zone, instant.replace(tzinfo=None))))


def regularize(zone: tzinfo) -> tzinfo:
    """Return the zone, wrapped if necessary so that it gives the right offset for any local time."""
    return zone if isinstance(zone, ZoneInfo | timezone) else _RegularZone(zone)


class _RegularZone(tzinfo):
    """Wraps a time zone so that it follows PEP 495, using only its conversion from UTC, which is reliable.

    An instance of pytz has one fixed offset, and older classes ignore ``fold``.
    """

    def __init__(self, zone: tzinfo) -> None:
        self._zone = zone

    @override
    def utcoffset(self, moment: datetime | None) -> timedelta | None:
        if moment is None:
            return None
        wall = moment.replace(tzinfo=None)
        before, after = _find_offset(self._zone, wall - DAY), _find_offset(self._zone, wall + DAY)
        valid = [offset for offset in (before, after) if _find_offset(self._zone, wall - offset) == offset]
        return valid[0] if len(valid) == 1 else (before, after)[moment.fold]

    @override
    def fromutc(self, moment: datetime) -> datetime:
        offset = _find_offset(self._zone, moment.replace(tzinfo=None))
        local = moment + offset
        return local.replace(fold=int(self.utcoffset(local) != offset))

    @override
    def dst(self, moment: datetime | None) -> None:
        return None

    @override
    def tzname(self, moment: datetime | None) -> None:
        return None


def _find_offset(zone: tzinfo, utc: datetime) -> timedelta:
    """Return the zone's offset at a naive time of UTC."""
    with suppress(ValueError):
        return utc.replace(tzinfo=UTC).astimezone(zone).replace(tzinfo=None) - utc
    # the inherited conversion fails for a class without dst()
    offset = zone.utcoffset(utc.replace(tzinfo=zone))
    if offset is None:
        raise SettingsError("timezone", f"{zone!r} gives no offset from UTC")
    return zone.utcoffset((utc + offset).replace(tzinfo=zone)) or offset
