"""What a leaving voter concludes from the answers of the others."""

from dataclasses import replace
from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.protocol.messages import ProbeAck
from rapid.protocol.vote_check import VoteCheck
from rapid.settings import Settings
from tests.protocol.builders import new_context
from tests.protocol.fakes import named
from tests.protocol.situations import ELSEWHERE, HERE

ME = named(0).endpoint


def ask(voters, answering, **changes):
    """Probe, and have that slice of the probed voters answer at 5 s."""
    context = new_context(ME, Settings(), Random(1), {})
    mine, check = Configuration.of(HERE, 7, map(named, range(voters)), 10), VoteCheck(context)
    check.probe(mine, 0.0)
    context.outbox.drain()
    check.probe(mine, 4.9)
    asked = [output.to for output in context.outbox.drain()]
    for voter in asked[answering]:
        ack = ProbeAck(voter, mine.member(voter).node_id, 0, HERE, 7, 0, voters)
        check.on_ack(mine, replace(ack, **changes), 5.0)
    return check, mine, asked


@pytest.mark.parametrize(("voters", "needed"), [(2, 1), (3, 1), (4, 2), (21, 10), (40, 1)])
def test_agreement_takes_a_majority_or_any_answer_of_a_sample(voters, needed):
    check, mine, asked = ask(voters, slice(needed))
    assert len(asked) == voters - 1 or len(asked) <= mine.k
    assert check.list_silent(mine, 5.0) == asked[needed:]
    assert check.can_agree(mine, 10.0)
    assert not check.can_agree(mine, 10.1)
    assert not ask(voters, slice(needed - 1))[0].can_agree(mine, 5.0)


def test_voters_count_as_silent_only_when_a_probe_has_timed_out():
    check, mine, _ = ask(3, slice(0))
    assert check.can_agree(mine, 0.5)
    assert not check.can_agree(mine, 0.6)
    assert check.can_agree(Configuration.of(HERE, 8, map(named, range(5)), 10), 5.0)


@pytest.mark.parametrize("changes", [{"size": 0}, {"cluster_id": ELSEWHERE}, {"node_id": named(9).node_id}])
def test_the_answer_of_an_outsider_does_not_count(changes):
    check, mine, asked = ask(3, slice(None), **changes)
    assert check.list_silent(mine, 0.0) == asked


@pytest.mark.parametrize(
    ("voters", "silent", "leaving", "is_spare"),
    [
        (40, 1, range(5), True),
        (40, 2, [0], False),
        (40, 0, range(6), False),
        (40, 0, [1], False),
        (21, 0, [0], False),
    ],
)
def test_a_vote_is_spare_only_among_many_of_which_few_are_silent_or_leaving(
    voters, silent, leaving, is_spare
):
    check, mine, _ = ask(voters, slice(silent, None))
    assert check.is_spare(mine, [named(number).endpoint for number in leaving], 5.0) is is_spare


def test_a_sample_has_the_subjects():
    _, mine, asked = ask(40, slice(0))
    assert set(asked) == set(mine.subjects(ME))


def test_a_busy_leaver_waits_longer_for_the_answers():
    context = new_context(ME, Settings(), Random(1), {})
    mine, check = Configuration.of(HERE, 7, map(named, range(3)), 10), VoteCheck(context)
    check.probe(mine, 0.0)
    context.delays.on_timer(4.0, 5.0)
    assert check.can_agree(mine, 5.0)
    assert not check.can_agree(mine, 20.0)


def test_members_without_a_vote_are_not_asked():
    check, _, asked = ask(2, slice(0))
    mine = Configuration.of(HERE, 8, [named(0), named(1), replace(named(2), votes=False)], 10)
    assert check.list_silent(mine, 0.0) == asked
