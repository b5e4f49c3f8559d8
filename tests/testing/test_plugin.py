"""A user's pytest runs a test in virtual time over many seeds, and says how to repeat one that fails."""

import os
from pathlib import Path

import pytest

import rapid
from rapid.testing.fixtures import _parse_seeds
from tests.support.processes import run_python

TESTS = """
import asyncio, rapid.testing

@rapid.testing.virtual
async def test_mine(network, tmp_path):
    assert not list(tmp_path.iterdir())
    (tmp_path / "file").touch()
    await asyncio.sleep(3)
    network.note("my note")
    assert network.seed != 7

class TestGroup:
    @rapid.testing.virtual(seeds=[3, 5])
    async def test_method(self, network):
        await asyncio.sleep(3)
"""


def run_pytest(folder, *options):
    (folder / "conftest.py").write_text('pytest_plugins = ["rapid.testing.fixtures"]')
    (folder / "test_mine.py").write_text(TESTS)
    environment = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(Path(rapid.__file__).parents[1])}
    ran = run_python("-m", "pytest", "-q", *options, cwd=folder, env=os.environ | environment, check=False)
    return ran.stdout + ran.stderr


@pytest.mark.slow
def test_one_option_runs_many_seeds_and_a_failure_says_how_to_repeat_it(tmp_path) -> None:
    printed = run_pytest(tmp_path, "--rapid-seeds", "20")
    assert "1 failed, 39 passed" in printed
    assert "with seed 7" in printed
    assert "3.000 test my note" in printed
    assert "pytest --rapid-seed 7 'test_mine.py::test_mine[seed7]'" in printed
    assert "scheduler.py" not in printed
    assert "1 failed in" in run_pytest(tmp_path, "--rapid-seed", "7", "test_mine.py::test_mine[seed7]")


@pytest.mark.parametrize(
    ("text", "seeds"),
    [
        ("3", range(3)),
        ("1_000", range(1000)),
        ("5-7", range(5, 8)),
        ("5..5", range(5, 6)),
    ],
)
def test_seeds_are_a_count_or_a_range(text, seeds) -> None:
    assert _parse_seeds(text) == seeds


@pytest.mark.parametrize("text", ["0", "-3", "7-5", "many", "1,2", "17,123", ""])
def test_other_seeds_are_refused(text) -> None:
    with pytest.raises(Exception, match=r"count.*range"):
        _parse_seeds(text)


@pytest.mark.slow
def test_seeds_can_be_listed(tmp_path) -> None:
    assert "1 failed, 3 passed" in run_pytest(tmp_path, "--rapid-seed", "7,123")
