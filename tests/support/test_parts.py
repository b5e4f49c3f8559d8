"""``make test`` keeps a case of every file that tests the library, and the other parts run the rest."""

import pytest

from . import long_cases, parts
from .processes import ROOT, run_python


def test_every_file_keeps_an_everyday_case(pytestconfig):
    if pytestconfig.getoption("lf", False) or pytestconfig.option.keyword or "::" in str(pytestconfig.args):
        pytest.skip("files were collected in part")
    assert pytestconfig.stash[parts.UNCOVERED] == set()


def test_a_file_keeps_its_fast_cases_and_one_case_of_each_test_that_fits():
    kept = {"a::fast": 0.01, "a::one[1]": 0.3, "a::other": parts.SECONDS_PER_FILE - 0.4, "b::slow[1]": 8}
    moved = {"a::one[2]": 0.4, "a::one[3]": 0.4, "a::planted": 0.2, "b::slow[2]": 9}
    log = "".join(f"{seconds:.2f}s call     {case}\n" for case, seconds in (kept | moved).items())
    listed = long_cases.parse("\n".join(parts.propose(log)))
    assert [case for case in kept | moved if long_cases.is_long(case, listed)] == list(moved)


def test_the_parts_together_run_each_test_once():
    def collect(*options):
        paths = ("tests/consensus/test_reduction.py", "tests/release/test_make.py")
        done = run_python("-m", "pytest", "--collect-only", "--quiet", *options, *paths, cwd=ROOT)
        return [line for line in done.stdout.splitlines() if "::" in line]

    assert sorted(case for part in parts.PARTS for case in collect(f"--part={part}")) == sorted(collect())
