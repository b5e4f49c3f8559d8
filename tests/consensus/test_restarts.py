"""Small agreements in which voters start again from their disks between any two steps."""

import pytest

from rapid.consensus.instance import Instance
from rapid.consensus.statements import Rank

from . import mutants
from .acts import A, B, in_turn, proposals
from .plain import PlainSearch
from .rules import RULES, Fault


def search(
    pattern: str, ranks: tuple[Rank, ...], make: type[Instance], watch: frozenset[Fault]
) -> PlainSearch:
    return PlainSearch(len(pattern), ranks, proposals(pattern), make, watch, restarts=True)


# another member multiplies the states by over a hundred, and another round by over fifty
@pytest.mark.parametrize(
    ("pattern", "ranks"),
    [
        ("ab", in_turn(2)),
        pytest.param("ab", in_turn(2, 3), marks=pytest.mark.verify),
        pytest.param("abb", in_turn(2), marks=pytest.mark.verify),
        pytest.param("***", in_turn(2), marks=pytest.mark.verify),
    ],
)
def test_no_restart_breaks_a_rule(pattern: str, ranks: tuple[Rank, ...]) -> None:
    outcome = search(pattern, ranks, Instance, RULES).run()
    assert outcome.fault is None
    assert outcome.chosen == {A, B}


@pytest.mark.parametrize(
    ("mutant", "fault"),
    [
        (mutants.ForgetsAll, Fault.TWO_CHOSEN),
        (mutants.ForgetsVote, Fault.PROMISE_HIDES_VOTE),
        (mutants.ForgetsPromise, Fault.VOTED_BELOW_PROMISE),
    ],
)
def test_the_search_finds_what_is_said_before_it_is_on_disk(mutant: type[Instance], fault: Fault) -> None:
    assert search("ab", in_turn(2), mutant, frozenset({fault})).run().fault is fault
