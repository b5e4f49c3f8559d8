"""The list of portable tests names only what exists."""

from tests.support.processes import ROOT

from .selection import LIST


def test_no_entry_is_stale():
    for name in (*LIST["brief"], *LIST["all"], *(name for skip in LIST["skip"] for name in skip["tests"])):
        file, _, test = name.partition("[")[0].partition("::")
        assert (ROOT / file).exists(), name
        assert not test or f"def {test}(" in (ROOT / file).read_text(encoding="utf-8"), name
