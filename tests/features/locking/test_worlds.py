"""A few random worlds of locks; ``python -m tests.virtual.worlds locks`` runs more."""

import pytest

from tests.features.locking.test_rules import RULES
from tests.features.locking.worlds import run_seed


@pytest.mark.first_case
@pytest.mark.parametrize("seed", range(8))
def test_a_random_world_keeps_the_promises(seed):
    _, failure, counts, _ = run_seed(seed)
    if failure is not None:
        raise failure
    assert counts["grants"] > 10


@pytest.mark.slow
@pytest.mark.parametrize("rule", ["takeover", "room", "withdraw"])
def test_the_worlds_find_a_planted_bug(rule, monkeypatch):
    RULES[rule][-1](monkeypatch)
    assert any(run_seed(seed)[1] for seed in range(200))
