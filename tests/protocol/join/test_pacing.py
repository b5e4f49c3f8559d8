"""With a long list, one seed asks everybody, and the others wait for it."""

from __future__ import annotations

from tests.protocol.harness import at

from .test_join_steps import OUTSIDE, Joiner

LONG = range(2, 40)


def test_the_first_seed_asks_one_seed_and_then_all_others_together():
    joiner = Joiner(1, *LONG, founds=True)
    assert joiner.asked_first == [at(2)]
    joiner.hears(2, OUTSIDE, 1, 0.0)
    joiner.attempt.wake(0.0)
    assert [to for to, _ in joiner.sent()] == [*map(at, LONG[1:])]
