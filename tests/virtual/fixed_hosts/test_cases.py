"""Each case ends in one cluster, or in a message whose remedy leads to one."""

import pytest

from tests.support.markers import verify_except
from tests.virtual.fixed_hosts import cases
from tests.virtual.fixed_hosts.cases import Case, Style
from tests.virtual.fixed_hosts.run import judge

THREE, FOUR = (0, 1, 2), (0, 1, 2, 3)
HEALS, REMEDY = "one cluster", "a remedy that works"
SAMPLE = {
    "hosts that omit themselves elect": (Case(3, Style("others", 2), (2, 1), 0, "refusing"), HEALS),
    "but not beside a silent seed": (Case(3, Style("others", 2), (2, 1), 0, "silent"), REMEDY),
    "without an election they cannot": (Case(3, Style("others", 1), (2, 0, 1)), REMEDY),
    "they need their first seed": (Case(3, Style("others", 1), (1, 2), 0, "refusing"), REMEDY),
    "a first start needs the first seed": (Case(3, Style("all", 1), (1, 2), 0, "refusing"), REMEDY),
    "too few for the election": (Case(3, Style("all", 3), (0, 1), 2, "refusing"), REMEDY),
    "a survivor is elected": (Case(4, Style("all", 3), FOUR, 0, "silent", (2, 3)), HEALS),
    "one that omits itself too": (Case(3, Style("others", 2), THREE, 0, "cut off", (2,), True), HEALS),
    "a survivor stands in": (Case(3, Style("all", 1), THREE, 0, "refusing", (2,), True), HEALS),
    "a new process stands in": (Case(3, Style("all", 1), THREE, 0, "refusing", (1,), True), HEALS),
    "not for a silent seed": (Case(3, Style("all", 1), THREE, 0, "silent", (2,), True), REMEDY),
    "an evicted seed is elected": (Case(3, Style("all", 3), THREE, 0, "cut off", (2,), True), REMEDY),
    "one seed and its clients": (Case(4, Style("first", 3), FOUR, restarted=(0, 1, 2)), HEALS),
    "the missing voter may live": (Case(3, Style("all", 2), THREE, 2, "cut off", (1,)), REMEDY),
}


@pytest.mark.parametrize("name", SAMPLE)
def test_a_sample(name):
    case, outcome = SAMPLE[name]
    assert judge(case) == outcome


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", cases.KINDS)
@pytest.mark.parametrize(("size", "stride"), verify_except([(2, 1), (3, 1), (4, 7), (5, 31)], 2))
def test_the_cases_of_a_size(size, stride, kind):
    """``python -m tests.virtual.fixed_hosts`` skips none."""
    for case in [case for style in cases.styles(size) for case in kind(size, style)][::stride]:
        try:
            judge(case)
        except AssertionError as error:
            error.add_note(repr(case))
            raise
