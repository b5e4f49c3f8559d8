"""Reads a cron expression as people copy it from a crontab or a manifest."""

import re
from typing import Never

from rapid.errors import SettingsError

LENGTH_LIMIT = 1000
ALIASES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_DAYS = "sunday monday tuesday wednesday thursday friday saturday".split()  # noqa: SIM905 - one line
_MONTHS = "january february march april may june july august september october november december".split()  # noqa: SIM905 - one line
_SPANS = {"minute": 60, "hour": 24, "day": 31, "month": 12, "weekday": 7}
_FIELD = r"[\d*?,/#lw-]+|(?:[\d*,/#-]|sun|mon|tue|wed|thu|fri|sat)+"


def read_cron(text: str) -> tuple[str, str | None]:
    """Return the five fields of a cron expression in normal form, and the time zone that it names, if any."""
    if not isinstance(text, str):
        raise SettingsError("cron", f"expected a str such as '*/5 * * * *', got {text!r}")
    if len(text) > LENGTH_LIMIT:
        _refuse(text, f"it is longer than {LENGTH_LIMIT} characters")
    # within a field, as in MON#2, the sign starts no comment
    rest = re.sub(r"(^|\s)#.*", " ", text).strip()
    if len(rest) > 1 and rest[0] == rest[-1] and rest[0] in "'\"`":
        rest = rest[1:-1].strip()
    zone = None
    if prefix := re.match(r"(?:CRON_)?TZ=(\S+)\s*", rest, re.IGNORECASE):
        zone, rest = prefix[1].strip("'\""), rest[prefix.end() :]
    rest = rest.lower()
    if rest.startswith("@") and rest not in ALIASES:
        aliases = ", ".join(ALIASES)
        _refuse(
            text, "for a period use every=" if rest.startswith("@every") else f"expected one of {aliases}"
        )
    fields = ALIASES.get(rest, rest).split()
    # a sixth field may be a command, such as /usr/bin/backup
    if any(field.strip(",-/") != field for field in fields[:5]) or fields[5:6] in (["-"], [","], ["/"]):
        _refuse(
            text, "spaces separate the fields; do not put spaces around ',', '-' or '/', as in '0,30 9 * * *'"
        )
    if len(fields) != 5:
        advice = ""
        if len(fields) > 5:  # parsers disagree on where a sixth field for seconds stands
            is_field = re.fullmatch(_FIELD, fields[5])
            advice = (
                "; for seconds use every=; a year field is not supported"
                if is_field
                else "; leave the command out"
            )
        _refuse(
            text, f"expected five fields (minute, hour, day, month, weekday), such as '*/5 * * * *'{advice}"
        )
    minute, hour, day, month, weekday = fields
    day, weekday = ("*" if field == "?" else field for field in (day, weekday))
    weekday = re.sub(r"\b([1-6])-0\b", r"\1-7", _number(weekday, _DAYS, 0))
    fields = [minute, hour, day, _number(month, _MONTHS, 1), weekday]
    for field in fields:
        for first, last in re.findall(r"(\d+)-(\d+)", field):
            if int(first) > int(last):
                _refuse(text, "a range runs backwards; write it as two, as in 22-23,0-2 or fri-sun,mon")
    return " ".join(fields), zone


def find_long_step(text: str) -> str | None:
    """Describe a step that is longer than its field: ``*/90`` in the minutes is hourly, as ``0`` is."""
    for (name, span), field in zip(_SPANS.items(), read_cron(text)[0].split(), strict=True):
        for step in re.findall(r"/(\d+)", field):
            if int(step) > span:
                return f"the {name} field has only {span} values, so the step /{step} matches just the first"
    return None


def _number(field: str, names: list[str], first: int) -> str:
    """Replace the day or month names in a cron field, whole or cut to three or more letters, by numbers."""

    def replace(word: re.Match[str]) -> str:
        found = [number for number, name in enumerate(names, first) if name.startswith(word[0])]
        return str(found[0]) if found else word[0]

    return re.sub(r"(?<![a-z\d])[a-z]{3,}(?![a-z\d])", replace, field)


def _refuse(text: str, cause: str) -> Never:
    raise SettingsError("cron", f"{text!r:.120}: {cause}")
