"""The reference promises each counter and log event that the guides and alerts use, and no other."""

import dataclasses
import re

import pytest

from docs.generate import api, pages, promised
from docs.generate.log_events import MEANINGS
from rapid import Settings
from rapid._base.counters import COUNTERS
from rapid.integrations.metrics import ALERTED

from .blocks import ROOT

GUIDES = [
    *ROOT.glob("docs/guides/*.md"),
    *ROOT.glob("docs/operations/*.md"),
    *ROOT.glob("deploy/prometheus/*"),
]


def find(pattern, files=GUIDES):
    found = {name for file in files for name in re.findall(pattern, file.read_text(encoding="utf-8"))}
    assert found
    return found


@pytest.fixture(scope="module")
def listed():
    """The names in the first column of the tables, by their heading."""
    _, *parts = re.split(r"(?m)^##+ (.*)$", pages.render("telemetry.md"))
    names = (set(re.findall(r"(?m)^\| `([^`{]+)", text)) for text in parts[1::2])
    return dict(zip(parts[::2], names, strict=True))


def test_the_counters_of_the_guides_and_alerts_are_promised(listed):
    metrics = find(r"\brapid_\w+_total\b") - listed["Metrics"]
    used = {name.removeprefix("rapid_").removesuffix("_total") for name in metrics}
    used |= find(r"`([\w:]+)`") & COUNTERS.keys()
    assert used | {*ALERTED, "callbacks_failed"} <= listed["Counters"]


def test_the_log_events_of_the_guides_are_promised(listed):
    used = find(r"(?m)^## `(.*)`$", [ROOT / "docs/operations/status.md"])
    used |= find(r"`([^`\n]+)`") & MEANINGS.keys()
    assert used <= listed["Log events"]


def test_the_others_are_only_diagnostics(listed):
    assert "fast_decisions" in COUNTERS.keys() - listed["Counters"]
    assert "a malformed file is skipped" in MEANINGS.keys() - listed["Log events"]


def test_a_label_in_an_alert_promises_its_reason_and_no_other(monkeypatch):
    monkeypatch.setattr(
        promised, "read_manual", lambda: 'rate(rapid_malformed_total{reason=~"size|room"}[5m])'
    )
    names = "malformed", "malformed:room", "malformed:frame"
    assert [promised.is_promised_counter(name) for name in names] == [True, True, False]


def test_advanced_settings_come_last():
    section = pages.render(api.page_of("rapid")).split("## `rapid.Settings`")[1].split("\n## ")[0]
    usual, advanced = (
        re.findall(r"(?m)^- `(\w+): ", text) for text in section.split("### Advanced settings")
    )
    assert {"lease", "probe_interval", "leave_timeout"} <= set(usual)
    assert "coordinator_stagger" in advanced
    assert {field.name for field in dataclasses.fields(Settings)} <= {*usual, *advanced}
