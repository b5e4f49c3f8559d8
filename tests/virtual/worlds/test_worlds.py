"""The work layer keeps its promises in random worlds, which repeat exactly and find planted bugs."""

from functools import wraps
from itertools import count, islice
from random import Random

import pytest

from tests.support.markers import slow_except
from tests.virtual.worlds.__main__ import main, replay
from tests.virtual.worlds.kinds import KINDS, Result
from tests.virtual.worlds.plan import draw_plan
from tests.virtual.worlds.planted import PLANTED
from tests.virtual.worlds.run import run_seed

BUDGET = 40
"""Worlds in which a planted bug must show."""


@pytest.mark.parametrize("seed", slow_except(range(30), 2))
def test_a_world_keeps_all_promises(seed) -> None:
    outcome = run_seed(seed)
    assert not outcome.violations, (
        f"{outcome}\nto see it: python -m tests.virtual.worlds --timeline --seeds {seed}"
    )


@pytest.mark.slow
def test_worlds_repeat_in_another_process() -> None:
    digests = {seed: run_seed(seed).digest for seed in range(30, 32)}
    assert replay(digests | {34: digests[30]}) == [34]


def test_a_large_batch_fails_if_its_worlds_test_nothing(monkeypatch, capsys) -> None:
    monkeypatch.setitem(KINDS, "members", wraps(KINDS["members"])(lambda seed, options: Result({})))
    assert main(["members", "--seeds", "0-9", "--jobs", "1"]) == 0
    assert main(["members", "--seeds", "0-299", "--jobs", "1"]) == 1
    assert "no world had: states moved" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("planted", PLANTED, ids=lambda one: f"{one.bug.__name__}-{one.promise}")
def test_a_planted_bug_breaks_its_promise(planted) -> None:
    suitable = (seed for seed in count() if planted.suits(draw_plan(Random(f"plan {seed}"))))
    for seed in islice(suitable, BUDGET):
        with pytest.MonkeyPatch.context() as plant:
            planted.bug(plant)
            broken = run_seed(seed, only=planted.episodes).promises
        if planted.promise in broken and not run_seed(seed, only=planted.episodes).violations:
            return
    raise AssertionError(f"{planted.bug.__name__} survived {BUDGET} worlds")


@pytest.mark.slow
def test_voters_that_resume_beside_a_cluster_of_their_own_size_join_it():
    assert not run_seed(301802).violations
