"""Dead seeds delay a join only a little."""

import asyncio

import pytest

from rapid.protocol.outputs import Discover
from rapid.testing import VirtualNetwork
from tests.protocol.harness import at

from .test_join_steps import WAIT, Joiner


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


def test_each_of_five_seeds_has_time_to_answer():
    assert time_requests(Joiner(*range(2, 7)), 4) == [1.25, 2.25, 6.25, 10.25]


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
