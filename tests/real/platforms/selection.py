"""Applies ``portable.toml`` on other systems than Linux, and under their imitations."""

import tomllib
from pathlib import Path

import pytest

from rapid._base.system import name_system
from tests.support.parts import names_of
from tests.support.processes import ROOT

LIST = tomllib.loads(Path(__file__).with_name("portable.toml").read_text(encoding="utf-8"))


def pytest_addoption(parser):
    parser.addoption("--brief", action="store_true", help="off Linux, run only the part of .ci/nightly")


def _is_narrowed(config):
    return name_system() != "Linux" and config.args_source is pytest.Config.ArgsSource.TESTPATHS


def pytest_configure(config):
    if _is_narrowed(config):
        names = LIST["brief" if config.getoption("brief") else "all"]
        config.args = [str(ROOT / name) for name in names]


def pytest_report_header(config):
    return [f"{name_system()}: only the tests of tests/real/platforms/portable.toml"] * _is_narrowed(config)


def pytest_collection_modifyitems(items):
    needs = {
        name: one["needs"] for one in LIST["skip"] if name_system() in one["on"] for name in one["tests"]
    }
    for item in items if needs else ():
        for name in needs.keys() & names_of(item.nodeid):
            item.add_marker(pytest.mark.skip(reason=f"needs {needs[name]}"))
