"""One syntax of durations holds wherever a user gives one."""

from datetime import timedelta

import pytest

from rapid import Settings, SettingsError
from rapid.durations import to_seconds


@pytest.mark.parametrize(
    ("value", "seconds"),
    [
        (None, None),
        (2, 2),
        (-1.5, -1.5),
        (timedelta(minutes=5), 300),
        ("90", 90),
        ("500ms", 0.5),
        ("500MS", 0.5),
        (" 5 Minutes\n", 300),
        ("1h30m", 5400),
        ("1d", 86400),
        ("2 weeks", 14 * 86400),
        ("inf", float("inf")),
    ],
)
def test_forms_of_an_argument(value, seconds):
    assert to_seconds("every", value) == seconds


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        ("1M", "months or minutes"),
        ("1 month", "no fixed length"),
        ("1h30", "no unit"),
        ("1,5s", "decimal point"),
        ("1:30", "each part with its unit"),
        ("PT5M", "ISO 8601"),
        ("PT5S", "ISO 8601"),
        ("-5m", "negative"),
        ("9" * 10**6 + "x", "too many"),
        ("nan", "expected a (number|duration), got"),
        (float("nan"), "expected a (number|duration), got"),
        (b"5m", "expected a (number|duration), got"),
    ],
    ids=lambda value: repr(value)[:20],
)
def test_a_refusal_names_the_argument_and_the_cause(value, cause):
    with pytest.raises(SettingsError, match=f"^every: .*{cause}"):
        to_seconds("every", value)


def test_settings_hold_seconds():
    assert Settings.wan(lease="1m", probe_timeout=timedelta(seconds=2)) == Settings.wan(
        lease=60, probe_timeout=2
    )
