"""Type checkers accept the settings that the manual shows, and refuse misspelt ones."""

import re
import subprocess
import sys
from dataclasses import fields
from pathlib import Path
from typing import get_type_hints

import pytest

import rapid
from rapid import Settings, settings
from rapid.durations import Duration

PROGRAM = """\
from datetime import timedelta
from rapid import Settings

seconds: float = Settings(probe_timeout="500ms", lease=timedelta(seconds=3), k=12).probe_timeout
Settings.lan(probe_interval=2), Settings.wan(lease="20s"), Settings.local(l=2)
Settings(probe_timout=1)  # wrong
Settings.lan(probe_timout=1)  # wrong
Settings.wan(k="8")  # wrong
Settings.local(lease=None)  # wrong
"""


def test_the_typed_arguments_are_the_fields():
    """Add a new field of ``Settings`` to ``_Arguments`` too, a time as a ``Duration``."""
    held = get_type_hints(Settings)
    expected = {one.name: Duration if held[one.name] is float else held[one.name] for one in fields(Settings)}
    assert get_type_hints(settings._Arguments) == expected


@pytest.mark.parametrize("name", [one.name for one in fields(Settings) if type(one.default) is int])
def test_a_count_refuses_a_fraction(name):
    with pytest.raises(rapid.SettingsError) as refused:
        Settings(**{name: getattr(Settings(), name) + 0.5})
    assert refused.value.field == name


@pytest.mark.parametrize("name", [field.name for field in fields(Settings)])
def test_every_setting_has_a_range(name):
    with pytest.raises(rapid.SettingsError) as refused:
        Settings(**{name: -5})
    assert refused.value.field == name


def test_the_settings_that_an_error_suggests_are_valid():
    with pytest.raises(rapid.SettingsError) as refused:
        rapid.Cluster("127.0.0.1:0", settings="lan")
    assert isinstance(eval(re.search(r"Settings\.\w+\(.*?\)", str(refused.value))[0]), Settings)


@pytest.mark.slow
@pytest.mark.parametrize(
    "checker", [("mypy", "--follow-imports=silent"), ("basedpyright", "--level=error")], ids=str
)
def test_a_type_checker_finds_exactly_the_wrong_lines(checker, tmp_path):
    pytest.importorskip(checker[0])
    (program := tmp_path / "program.py").write_text(PROGRAM)
    root = Path(rapid.__file__).parent.parent
    command = [sys.executable, "-m", *checker, str(program)]
    done = subprocess.run(command, cwd=root, capture_output=True, text=True, timeout=600, check=False)
    found = {int(line) for line in re.findall(r"program\.py:(\d+)\S* (?:- )?error", done.stdout)}
    assert found == {at for at, line in enumerate(PROGRAM.splitlines(), 1) if "# wrong" in line}, done.stdout
