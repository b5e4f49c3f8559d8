"""The list of long cases moves what it names, and nothing in it is out of date."""

import pytest

from . import long_cases

HERE = "tests/support/test_long_cases.py"


def test_every_line_of_the_list_names_a_test(pytestconfig):
    """A stale line with ``!`` would leave a promise without its quick case."""
    if pytestconfig.getoption("lf", False) or any("::" in argument for argument in pytestconfig.args):
        pytest.skip("files were collected in part")
    assert pytestconfig.stash[long_cases.STALE] == []


def test_the_narrowest_line_decides():
    listed = long_cases.parse("# why\n\na.py\n!a.py::kept\na.py::kept[2]\nb.py::one\n")
    cases = ["a.py::any", "a.py::kept[1]", "a.py::kept[2]", "b.py::one[x]", "b.py::one_more", "c.py::one"]
    long = [case for case in cases if long_cases.is_long(case, listed)]
    assert long == ["a.py::any", "a.py::kept[2]", "b.py::one[x]"]


def test_a_lost_file_test_or_case_is_stale():
    lost = ["tests/gone.py::a", f"{HERE}::gone", f"{HERE}::a[gone]"]
    listed = [*lost, HERE, f"{HERE}::a", f"{HERE}::a[1]", "tests/test_log.py::not_collected"]
    assert long_cases.stale(listed, [f"{HERE}::a[1]"]) == lost


def test_a_proposal_leaves_each_test_its_quickest_case():
    log = "9.00s call     f::a[1]\n5.00s call     f::a[2]\n3.00s call     f::b[x y]\n0.10s call     f::b[z]\n"
    assert long_cases.parse("\n".join(long_cases.propose(log, 2))) == {"f::a[1]": True, "f::b[x y]": True}
