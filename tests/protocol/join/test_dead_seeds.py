"""Dead seeds delay a join only a little, and busy seeds are not asked more often for that."""

import asyncio
from collections import Counter
from itertools import pairwise

import pytest

from rapid.protocol.join import pacing
from rapid.protocol.messages import JoinRequest
from rapid.protocol.outputs import Discover
from rapid.simulation import Processors, World
from rapid.testing import VirtualNetwork
from tests.protocol.harness import at

from .test_join_steps import OUTSIDE, WAIT, Joiner


def time_requests(joiner, count):
    """Return the times of the next requests, in ``join_attempt_timeout``."""
    return [joiner.next_request()[0] / WAIT for _ in range(count)]


@pytest.mark.parametrize("is_seed", [False, True])
@pytest.mark.parametrize("count", [6, 9, 16, 27, 59])
@pytest.mark.parametrize("refusing", [0, 2, 3, 7])
def test_all_of_up_to_60_seeds_are_asked_within_ten_timeouts(count, is_seed, refusing):
    joiner = Joiner(*range(2 - is_seed, count + 2))
    asked = {*joiner.asked_first}
    while len(asked) < count and (now := joiner.attempt.due) < 60:
        joiner.attempt.wake(now)
        for seed, _ in joiner.sent():
            asked.add(seed)
            if refusing and len(asked) % refusing == 0:
                joiner.attempt.unreachable(seed, now, refused=True)
    assert len(asked) == count
    assert now < (8.5 + (not is_seed)) * WAIT


def test_the_first_seeds_of_each_round_have_time_to_answer():
    times = time_requests(Joiner(*range(2, 18)), 19)
    assert times[:3] == [1.25, 2.25, 6.25]
    assert min(after - before for before, after in pairwise(times)) == pytest.approx(3 / 16)
    assert times[16] - times[15] == pytest.approx(4.0)
    assert times[15] - times[14] > 4.0


def test_five_seeds_are_never_hurried():
    assert time_requests(Joiner(*range(2, 7)), 4) == [1.25, 2.25, 6.25, 10.25]


@pytest.mark.parametrize(("attempt", "last"), [(11, 6.4375), (1, 10.25)], ids=["prompt", "late"])
def test_an_answer_interrupts_the_hurry_and_a_late_one_ends_it(attempt, last):
    joiner = Joiner(*range(2, 18))
    now = time_requests(joiner, 10)[-1]
    joiner.hears(2, OUTSIDE, attempt, now * WAIT)
    now += attempt == 1  # it stays with a seed that is busy
    assert [time - now for time in time_requests(joiner, 5)] == pytest.approx([0.0, 1.25, 2.25, 6.25, last])


def test_a_joiner_that_has_heard_of_a_crowd_never_hurries():
    joiner = Joiner(*range(2, 18))
    joiner.is_referred(0.1, crowd=32)
    assert [after - before for before, after in pairwise(time_requests(joiner, 6))] == pytest.approx([4] * 5)


@pytest.mark.parametrize(("is_seed", "seed"), [(True, 0), (False, 0), (False, 1), (False, 2)])
def test_a_real_member_finds_three_living_seeds_among_60(is_seed, seed):
    async def join(network):
        me, *addresses = (network.address() for _ in range(61))
        dead, living = addresses[:57], addresses[57:]
        await network.crash(*dead, silent=True)
        members = [await network.add(address, seeds=[*living, *dead]) for address in living]
        await asyncio.sleep(10)  # the members probe the dead seeds too
        began = network.now
        members.append(await network.add(me, seeds=[*dead, *living, *[me] * is_seed]))
        assert network.now - began < 9.0
        assert [member.stats["streams_delayed"] for member in members] == [0] * 4

    VirtualNetwork(seed=seed).run(join)


@pytest.mark.parametrize("stale", [1, 6, 10])
@pytest.mark.parametrize("seed", range(3))
def test_a_real_member_follows_seeds_that_have_moved_within_one_round(stale, seed):
    """As when all pods are replaced, and the name server keeps their old addresses for a while."""

    async def join(network):
        dead = [network.address() for _ in range(3)]
        await network.crash(*dead, silent=True)
        living = [member.endpoint for member in await network.start(3)]
        began, fresh_at = network.now, []

        async def look_up():
            if network.now < began + stale:
                return dead
            fresh_at.append(network.now)
            return living

        await network.add(seeds=look_up, votes=False)
        assert network.now - fresh_at[0] < 1.0
        assert network.now - began < stale + 13.0

    VirtualNetwork(seed=seed).run(join)


def end_round(joiner):
    """Let the seeds stay silent until the joiner has them looked up again."""
    while not any(isinstance(output, Discover) for output in joiner.context.outbox.drain()):
        joiner.attempt.wake(joiner.attempt.due)


@pytest.mark.parametrize("found", [(4, 5, 6), (3, 4), (2,)])
def test_the_round_after_a_look_up_asks_its_result_and_keeps_the_pause(found):
    joiner = Joiner(2, 3)
    end_round(joiner)
    due = joiner.attempt.due
    joiner.attempt.on_discovered([*map(at, found)])
    times, asked, _ = zip(*(joiner.next_request() for _ in found), strict=True)
    assert (times[0], set(asked)) == (due, {*map(at, found)})


def test_a_late_look_up_replaces_the_rest_of_the_round():
    joiner = Joiner(2, 3, 4)
    end_round(joiner)
    first = joiner.next_request()[1]
    joiner.attempt.on_discovered([first, at(5)])
    assert joiner.next_request()[1] == at(5)
    assert {joiner.next_request()[1], joiner.next_request()[1]} == {first, at(5)}


@pytest.mark.parametrize("fallback", [(), (2,), (3,)])
def test_the_result_of_a_late_look_up_is_asked_although_a_prompt_one_follows(fallback):
    joiner = Joiner(2)
    end_round(joiner)
    joiner.next_request()
    joiner.attempt.on_discovered([at(5)])
    joiner.attempt.on_discovered([*map(at, fallback)])
    assert any(joiner.next_request()[1] == at(5) for _ in range(2))


def test_a_mass_join_asks_busy_seeds_no_more_often_than_without_the_hurry(monkeypatch):
    def count_requests():
        world, sent = World(1, processors=Processors(members=1)), Counter()
        seeds = [f"m{number}:7400" for number in range(8)]
        world.add_members(100, seeds=seeds)
        world.start(seeds)
        world.expect_agreement(30.0)
        world.set_processors(Processors(accepted=0.3, members=1))
        world.watch(lambda sender, message: sent.update([type(message)]))
        world.start()
        world.expect_agreement(60.0)
        return sent[JoinRequest]

    hurried = count_requests()
    monkeypatch.setattr(pacing, "FEW_SEEDS", 1000)
    assert 2 * 92 < hurried <= count_requests()
