"""A stall's note has the problem and the remedy that the member reports, in either release's form."""

from types import SimpleNamespace

import pytest

from rapid._tools.agent.diagnosis.stalls import find_stalls


@pytest.mark.parametrize(
    ("keys", "problem"),
    [
        ({"reason": "it slept; wake it; soon"}, "it slept"),
        ({"reason": "reworded", "problem": "it slept; long", "remedy": "wake it; soon"}, "it slept; long"),
    ],
    ids=["0.14.0", "with keys"],
)
def test_a_note_separates_the_problem_from_the_remedy(keys, problem):
    report = {"endpoint": "a:1", "stalls": [{"age": 5.0, "gil": False, **keys}], "slow_writes": []}
    (note,) = find_stalls(SimpleNamespace(reports=[report]))
    assert (note.code, note.remedy) == ("suspension", "Wake it; soon.")
    assert note.text.endswith(f" ago, {problem}.")
