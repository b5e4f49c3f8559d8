"""The parts divide the cases among them. ``tests/repo/release/test_sets.py`` checks the list itself."""

from . import parts
from .processes import ROOT, run_python


def test_a_file_keeps_its_fast_cases_and_one_case_of_each_test_that_fits():
    kept = {"a::fast": 0.01, "a::one[1]": 0.3, "a::other": parts.SECONDS_PER_FILE - 0.4, "b::slow[1]": 8}
    moved = {"a::one[2]": 0.4, "a::one[3]": 0.4, "a::planted": 0.2, "b::slow[2]": 9}
    log = "".join(f"{seconds:.2f}s call     {case}\n" for case, seconds in (kept | moved).items())
    listed = parts.parse("\n".join(["[slow]", *parts.propose(log)]))["slow"]
    assert [case for case in kept | moved if parts.covers(listed, case)] == list(moved)


def test_the_narrowest_line_of_a_section_decides():
    listed = parts.parse("# why\n[long]\n\na.py\n!a.py::kept\na.py::kept[2]\nb.py::one\nd\n[slow]\nc.py")
    taken = ["a.py::any", "a.py::kept[2]", "b.py::one[x]", "d/e/f.py::any"]
    cases = [*taken, "a.py::kept[1]", "b.py::one_more", "c.py::one", "de/f.py::any"]
    assert [case for case in cases if parts.covers(listed["long"], case)] == taken


def test_a_lost_folder_file_test_or_case_is_stale():
    here = "tests/support/test_parts.py"
    lost = ["tests/gone", "tests/gone.py::a", f"{here}::gone", f"{here}::a[gone]"]
    listed = [
        *lost,
        "tests/repo/docs",
        here,
        f"{here}::a",
        f"{here}::a[1]",
        "tests/base/test_log.py::not_collected",
    ]
    assert parts.find_stale(listed, [f"{here}::a[1]"]) == lost


def test_the_parts_together_run_each_test_once():
    def collect(*options):
        paths = (
            "tests/consensus/test_reduction.py",
            "tests/simulation/test_scenarios.py",
            "tests/repo/release/test_lock.py",
            "tests/compat/test_ledger.py",
        )
        done = run_python("-m", "pytest", "--collect-only", "--quiet", *options, *paths, cwd=ROOT)
        return [line for line in done.stdout.splitlines() if "::" in line]

    assert sorted(case for part in parts.PARTS for case in collect(f"--part={part}")) == sorted(collect())
