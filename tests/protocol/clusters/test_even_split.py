"""A split into halves evicts nobody, and a member without a majority says so in time."""

import pytest

from rapid.protocol.epoch.pre_vote import PreVote
from rapid.protocol.messages import Probe
from tests.support.markers import SLOW
from tests.virtual.availability.grid import interrupt, lose_quorum, split_briefly, split_evenly
from tests.virtual.availability.membership import count_evictions, form

LONG = pytest.mark.verify
OVERLOOKED = 45, 162, 241, 259, 263, 269
"""Seeds at which a member of four does not observe one in the other half."""


@pytest.mark.first_case
@pytest.mark.parametrize(
    ("size", "seeds"),
    [
        (4, OVERLOOKED),
        (10, [9]),
        pytest.param(4, range(300), marks=LONG),
        pytest.param(10, range(30), marks=LONG),
        pytest.param(20, range(6), marks=LONG),
    ],
)
def test_an_even_split_evicts_nobody(size, seeds):
    assert not [seed for seed in seeds if split_evenly(size, seed) != {"evictions": 0, "healed": True}]


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=LONG if seed else SLOW) for seed in range(3)])
def test_a_split_of_ten_seconds_evicts_nobody_among_many_voters(seed):
    world, members = form(40, seed)
    formed = world.now
    interrupt(world, [members[0::2], members[1::2]], 10.0)
    world.run(20.0)
    assert not count_evictions(world, members, formed)


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [[1], pytest.param(range(5), marks=LONG)])
def test_a_short_split_of_many_voters_never_costs_most_of_a_half(seeds):
    assert max(split_briefly(22, seed)["evictions"] for seed in seeds) <= 5


def test_the_check_finds_halves_that_vote_without_a_majority(monkeypatch):
    monkeypatch.setattr(PreVote, "_begin", lambda *arguments: None)
    assert any(split_evenly(4, seed)["evictions"] for seed in OVERLOOKED)


@pytest.mark.parametrize(
    ("size", "seeds"), [(10, range(3)), (50, [2]), pytest.param(50, range(10), marks=LONG)]
)
def test_a_lost_quorum_is_reported_within_24_seconds(size, seeds):
    assert max(lose_quorum(size, seed)["stayed"] for seed in seeds) < 24


@pytest.mark.parametrize(("size", "rounds"), [(5, 0), (20, 1)])
def test_voters_probe_further_members_only_if_their_subjects_are_no_majority(size, rounds):
    world, members = form(size, 1)
    numbers = []
    # the monitor counts its probes from 1, and all others have a random number
    world.watch(lambda _, sent: isinstance(sent, Probe) and sent.sequence > 10**6 and numbers.append(sent))
    world.run(10.0)
    assert not numbers
    world.crash(members[-1], silent=True)
    world.expect_agreement(10.0)
    assert rounds <= len(numbers) <= rounds * (size - 1) ** 2
