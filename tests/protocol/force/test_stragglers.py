"""Members of a replaced cluster that may not know of the new one are found, and not disturbed for ever."""

from __future__ import annotations

from math import inf
from random import Random

import pytest

from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.force.stragglers import DAY, ROUNDS, Notices, Stragglers
from rapid.settings import Settings
from tests.protocol.fakes import named
from tests.protocol.harness import at

from .test_question import answer, asked

LAN = Settings.lan()


def test_members_left_behind_are_probed_until_they_answer() -> None:
    question, old = asked(8)
    for number in (1, 2, 3):
        answer(question, number)
    new = question.outcome(ClusterId(b"n" * 16))
    left = Stragglers(LAN, Random(1))
    assert left.due == inf
    left.begin(at(0), old, new, 0.0, urgent=True)
    probed: list[Endpoint] = []
    while left.due < 300.0:
        now = left.due
        probed += left.wake(new.size, now)
        left.heard(at(1))
    assert probed.count(at(1)) == 1
    assert probed.count(at(2)) >= ROUNDS
    assert set(probed) == {at(number) for number in range(1, 8)}
    assert at(5) in left
    left.heard(at(5))
    assert at(5) not in left
    while left.due < inf:
        now = left.due
        left.wake(new.size, now)
    assert now > DAY, "and not for ever"


def test_in_a_large_cluster_each_member_probes_those_left_behind_less_often() -> None:
    _, old = asked(8)
    rates = []
    for size in (20, 200):
        left = Stragglers(LAN, Random(1))
        left.begin(at(0), old, old, 0.0, urgent=False)
        rates.append(0)
        while left.due < 3600.0:
            rates[-1] += len(left.wake(size, left.due))
    assert rates[0] > 8 * rates[1]


def test_a_notice_is_not_repeated_at_once() -> None:
    notices = Notices(LAN)
    assert [notices.due(at(1), now) for now in (0.0, 0.01, 0.2, 0.21)] == [True, False, True, False]
    for number in range(5000):
        notices.due(named(number).endpoint, 1.0)
    assert len(notices._notified) <= 1024


def test_an_unknown_cluster_is_notified_a_few_times() -> None:
    """It may come of the same one, by another operator; if so it answers."""
    notices, unknown = Notices(LAN), ClusterId(b"u" * 16)
    told = 0
    while notices.may_be_related(unknown):
        notices.introduced(unknown)
        told += 1
    assert told == 5
    for number in range(100):
        notices.introduced(ClusterId(number.to_bytes(16, "big")))
    assert len(notices._unknown) == 16


def test_a_forced_cluster_has_failed_only_when_too_few_members_follow() -> None:
    question, old = asked(8)
    for number in (1, 2):
        answer(question, number)
    new = question.outcome(ClusterId(b"n" * 16))
    for heard, fails in (([], True), ([1], False)):
        left = Stragglers(LAN, Random(1))
        left.begin(at(0), old, new, 0.0, urgent=True)
        assert left.take_failed() is None, "they have some time"
        for number in heard:
            left.heard(at(number))
        while left.due < 30.0:
            left.wake(new.size, left.due)
        assert (left.take_failed() is new) is fails
        assert left.take_failed() is None, "once"


def test_an_address_at_which_a_stranger_answers_is_not_probed_again() -> None:
    _, old = asked(3)
    left = Stragglers(LAN, Random(1))
    left.begin(at(0), old, old, 0.0, urgent=False)
    left.give_up(at(1))
    left.give_up(at(77))
    assert at(1) in left, "and yet it was a member"
    assert at(77) not in left
    assert {endpoint for _ in range(50) for endpoint in left.wake(3, left.due)} == {at(2)}
    left.close()
    assert left.due == inf
    assert at(1) not in left


def test_a_cluster_that_this_process_has_left_is_not_forced_again() -> None:
    _, old = asked(3)
    left = Stragglers(LAN, Random(1))
    left.begin(at(0), old, old, 0.0, urgent=True)
    left.close()
    assert left.take_failed() is None


def test_members_of_the_new_cluster_are_probed_twenty_times_twice_in_a_probe_timeout() -> None:
    left = Stragglers(LAN, Random(1))
    left.begin(at(0), asked(1)[1], asked(2)[1], 0.0, urgent=True)
    for turn in range(1, 21):
        assert left.due == pytest.approx(turn * LAN.probe_timeout / 2)
        assert left.wake(2, left.due) == [at(1)]
    assert left.due == inf


def test_stragglers_of_an_earlier_cluster_are_remembered_until_they_are_in_this_one() -> None:
    left = Stragglers(LAN, Random(1))
    for size in (2, 1):
        left.begin(at(0), asked(size)[1], asked(1)[1], 0.0, urgent=False)
    left.give_up(at(1))
    assert at(1) in left
    left.heard(at(1))
    assert at(1) not in left
