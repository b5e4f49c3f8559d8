"""The events in the log are those of the tables in the reference: people search for them."""

import logging
import re
from pathlib import Path

import pytest

from docs.generate.log_events import FIELDS, MEANINGS, Logged, logged_by

from .clusters import ROOT

PACKAGE = ROOT / "rapid"


@pytest.mark.slow
def test_each_event_is_explained_and_no_other() -> None:
    assert set(MEANINGS) == {one.event for one in logged_by(PACKAGE)}, "see docs/generate/log_events.toml"


def test_each_field_is_explained_and_no_other() -> None:
    fields = {name for one in logged_by(PACKAGE) for name in one.fields}
    assert set(FIELDS) == fields, "see docs/generate/log_events.toml"


def test_no_field_has_a_name_that_a_record_has_already() -> None:
    """They are in a dictionary, but formatters of others flatten that."""
    record = logging.makeLogRecord({})
    taken = {*vars(record), "message", "asctime", "event", "fields"}
    assert taken.isdisjoint(name for event in logged_by(PACKAGE) for name in event.fields)


def test_nobody_makes_a_logger_but_the_one() -> None:
    made = re.compile(r"structlog\.get_logger\((.*?)\)")
    found = {
        file.relative_to(PACKAGE).as_posix(): made.findall(file.read_text(encoding="utf-8"))
        for file in PACKAGE.rglob("*.py")
    }
    assert {name: made for name, made in found.items() if made} == {"_base/log.py": ['"rapid"']}


def test_the_scan_adds_the_fields_of_a_bound_log(tmp_path: Path) -> None:
    (tmp_path / "a.py").write_text(
        "from rapid._base.log import BoundLog\n"
        "class A:\n"
        "    def __init__(self):\n"
        "        self._log = BoundLog(a=1)\n"
        "    def f(self):\n"
        '        self._log.info("kept", b=2)\n'
        "        more = self._about(3).bind(d=4)\n"
        '        more.report(WARNING, "extended")\n'
        '        self.other.info("no event")\n'
        "    def _about(self, c):\n"
        "        return self._log.bind(c=c)\n"
    )
    assert logged_by(tmp_path) == {
        Logged("kept", "info", ("a", "b")),
        Logged("extended", "warning", ("a", "c", "d")),
    }


def test_the_scan_finds_what_it_is_to_find(tmp_path: Path) -> None:
    (tmp_path / "a.py").write_text(
        'KNOWN = "it is known"\n'
        "def f():\n"
        '    log.warning(KNOWN, why="so", exc_info=error)\n'
        '    log.exception("it failed")\n'
        '    log.info("it is", a=1, b=2)\n'
        "    log.is_enabled_for(logging.INFO)\n"
    )
    assert logged_by(tmp_path) == {
        Logged("it is known", "warning", ("exception", "why")),
        Logged("it failed", "error", ("exception",)),
        Logged("it is", "info", ("a", "b")),
    }
