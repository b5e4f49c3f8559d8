"""The parts divide the cases among them, and only a marker makes a case slow."""

from types import SimpleNamespace

import pytest

from . import parts
from .markers import slow_except, slow_for
from .processes import ROOT, run_python


def test_each_listed_path_and_test_exists():
    for name in parts.PART_OF:
        path, _, test = name.partition("::")
        assert (ROOT / path).exists()
        assert not test or f"def {test}(" in (ROOT / path).read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("case", "part"),
    [
        ("tests/protocol/test_new.py::test", "everyday"),
        ("tests/protocol/clusters/test_new.py::test[a/b]", "library"),
        ("tests/real/processes/test_stalls.py::test", "library"),
        ("tests/compat/test_new.py::test", "project"),
    ],
)
def test_a_case_is_slow_only_with_the_marker(case, part):
    assert parts.part_of(SimpleNamespace(nodeid=case, get_closest_marker={}.get)) == part
    assert parts.part_of(SimpleNamespace(nodeid=case, get_closest_marker={"slow": True}.get)) == "slow"


def test_parameters_are_marked_by_value_name_or_id():
    values = [1, (2, 3), (print, 4), pytest.param(5, id="five", marks=pytest.mark.linux), 6]
    names = 1, (2, 3), "print", "five"
    marks = [[mark.name for mark in case.marks] for case in slow_for(values, *names)]
    assert marks == [["slow"], ["slow"], ["slow"], ["linux", "slow"], []]
    assert [case.values for case in slow_except(values, *names) if pytest.mark.slow in case.marks] == [(6,)]
    with pytest.raises(ValueError, match="'gone'"):
        slow_except(values, "gone")


def test_a_merge_runs_the_first_case_that_no_other_marker_moves():
    def create_item(case, *names):
        marks = [SimpleNamespace(name=name) for name in names]
        return SimpleNamespace(
            nodeid=case, iter_markers=lambda: marks, add_marker=lambda _: moved.append(case)
        )

    moved, first = [], "first_case"
    cases = [("a[1]", first, "verify"), ("a[2]", first, "slow"), ("a[3]", first), ("a[4]", first)]
    cases += [("b[1]", first), ("c[1]",), ("c[2]",)]
    parts.mark_further_cases([create_item(*case) for case in cases])
    assert moved == ["a[4]"]


@pytest.mark.slow
def test_the_parts_together_run_each_test_once():
    def collect(*options):
        paths = (
            "tests/consensus/test_reduction.py",
            "tests/simulation/test_scenarios.py",
            "tests/repo/release/test_lock.py",
            "tests/compat/test_compat.py",
        )
        done = run_python("-m", "pytest", "--collect-only", "--quiet", *options, *paths, cwd=ROOT)
        return [line for line in done.stdout.splitlines() if "::" in line]

    assert sorted(case for part in parts.PARTS for case in collect(f"--part={part}")) == sorted(collect())
