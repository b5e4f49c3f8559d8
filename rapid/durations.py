"""The syntax of durations, for arguments, flags, variables and files alike."""

import re
from contextlib import suppress
from typing import Protocol, overload
lazy from decimal import Decimal

from rapid.errors import SettingsError

__all__ = ["Duration", "require_seconds", "to_seconds"]


class TimeDelta(Protocol):
    """A ``datetime.timedelta``. The protocol core uses this module, and may not import ``datetime``."""

    def total_seconds(self) -> float:
        """Return the length in seconds."""


type Duration = float | str | TimeDelta
"""A number of seconds, a ``timedelta``, or text such as ``"500ms"``, ``"5m"`` and ``"1h30m"``."""

_UNITS = {
    name: seconds
    for names, seconds in (
        ("us \u00b5s \u03bcs", "0.000001"),
        ("ms msec millisecond milliseconds", "0.001"),
        ("s sec secs second seconds", "1"),
        ("m min mins minute minutes", "60"),
        ("h hr hrs hour hours", "3600"),
        ("d day days", "86400"),
        ("w week weeks", "604800"),
    )
    for name in names.split()
}
_AMOUNT = r"(\d+(?:\.\d*)?|\.\d+)\s*([^\W\d]+)\s*"
_LONGEST_TEXT = 200
_CAUSES = (
    (r"\d,\d", "use a decimal point, not a comma, and no thousands separator"),
    (r"^-", "a duration cannot be negative"),
    (r"\d:\d", "write each part with its unit, as in 1h30m"),
    (r"^p[t\d]", "ISO 8601 durations are not supported; write 1h30m instead of PT1H30M"),
    (r"\d\s*(mo|y)", "months and years have no fixed length"),
    (r"[a-z]\s*[\d.]+$", "the last number has no unit"),
)


def parse_seconds(text: str) -> float:
    """Return the seconds in ``1.5``, ``inf``, or amounts with units such as ``500ms`` and ``1h30m``.

    Raises ValueError, which names the cause.
    """
    rest = text.strip().lower()
    with suppress(ValueError):
        return float(rest)
    if len(rest) > _LONGEST_TEXT:
        raise ValueError(f"{len(rest)} characters are too many for a duration; write one such as 500ms or 2m")
    total, position = Decimal(0), 0
    while (amount := re.compile(_AMOUNT).match(rest, position)) and amount[2] in _UNITS:
        total, position = total + Decimal(amount[1]) * Decimal(_UNITS[amount[2]]), amount.end()
    if not rest or position < len(rest):
        cause = next((f"; {cause}" for pattern, cause in _CAUSES if re.search(pattern, rest)), "")
        raise ValueError(f"{text!r}: expected a number of seconds, or a duration such as 500ms or 2m{cause}")
    return float(total)


@overload
def to_seconds(field: str, value: Duration) -> float: ...
@overload
def to_seconds(field: str, value: Duration | None) -> float | None: ...
def to_seconds(field: str, value: object) -> float | None:
    """Return the seconds of the argument ``field``. A number and None are returned as they are.

    Raises :class:`SettingsError` for NaN and for other types. The caller checks the range.
    """
    if value is None:
        return None
    seconds = value
    if isinstance(value, str):
        # pandas and systemd read 1M as a month, and a schedule's period may be that long
        if re.search(r"\d\s*M(?![^\W\d])", value) and not value.lstrip().startswith("P"):
            raise SettingsError(field, f"{value!r}: M may mean months or minutes; write m for minutes")
        try:
            seconds = parse_seconds(value)
        except ValueError as error:
            raise SettingsError(field, str(error)) from None
    elif callable(total_seconds := getattr(value, "total_seconds", None)):
        seconds = total_seconds()
    if not isinstance(seconds, int | float) or seconds != seconds:
        raise _not_a_duration(field, value)
    return seconds


def require_seconds(field: str, value: Duration | None) -> float:
    """Return the seconds of an argument for which None has no meaning."""
    if (seconds := to_seconds(field, value)) is None:
        raise _not_a_duration(field, value)
    return seconds


def require_finite_seconds(field: str, value: Duration) -> float:
    """Return the seconds of a wait that may be 0, and must end."""
    if not 0 <= (seconds := require_seconds(field, value)) < float("inf"):
        raise SettingsError(field, f"expected a finite duration of at least 0, got {value!r}")
    return seconds


def _not_a_duration(field: str, value: object) -> SettingsError:
    forms = "90 (seconds), '1m30s' or timedelta(seconds=90)"
    return SettingsError(field, f"expected a duration, got {value!r}; use {forms}")
