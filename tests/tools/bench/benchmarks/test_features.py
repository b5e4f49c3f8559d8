"""The benchmark of the features runs its cases, here and in another checkout."""

import subprocess
import sys

import pytest

from benchmarks.features.__main__ import HERE, measure
from benchmarks.features.cases import CASES, is_installed

pytestmark = [pytest.mark.slow, pytest.mark.linux]


@pytest.mark.parametrize(
    ("name", "interface"),
    [(name, one) for name, case in CASES.items() for one in case[3] if is_installed(one)],
)
def test_a_case_measures(name, interface):
    assert min(measure(HERE, name, interface, CASES[name][1]).values()) > 0


def test_another_checkout_runs_its_own_package(tmp_path):
    (tmp_path / "rapid").mkdir()
    (tmp_path / "rapid" / "__init__.py").write_text("raise SystemExit('the other package')")
    command = [sys.executable, "-m", "benchmarks.features", "seed_file", f"--against={tmp_path}"]
    done = subprocess.run(command, cwd=HERE, capture_output=True, text=True, check=True, timeout=50)
    assert "the other package" in done.stderr
    row = next(line for line in done.stdout.splitlines() if "first look-up" in line).split("|")
    assert [cell.strip() == "failed" for cell in row[3:-1]] == [False, True, False, True]
