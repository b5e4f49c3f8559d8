"""Load never grows with delay: repeated messages back off, and a new view causes no burst."""

from collections import Counter
from dataclasses import replace
from statistics import median

import pytest

from rapid.detection import pacing
from rapid.protocol.lease import keeper
from rapid.protocol.messages import GossipBatch, Probe
from rapid.protocol.outbox import Outbox
from rapid.protocol.outputs import Installed
from rapid.simulation import Processors, World
from tests.support.markers import SLOW


def cluster(size, voters=3, seed=1):
    world = World(seed, trace_limit=0)
    members = world.add_members(voters) + world.add_members(size - voters, votes=False)
    world.start()
    world.expect_agreement(60.0)
    world.run(8.0)
    return world, members


def costs(factor):
    measured = Processors.measured(cores=2)
    names = ("received", "sent", "connected", "accepted", "failed", "view", "view_member")
    return replace(measured, **{name: factor * getattr(measured, name) for name in names})


def load_while_stalled():
    """Return the messages for three stalled voters in 30 s, as a multiple of their idle load."""
    world, members = cluster(40)
    world.slow(members[:3], 1e-6)
    world.run(30.0)
    idle = world.counts["inputs_handled_slowly"]
    world.pause(members[:3], 100.0)
    world.update(members[3:], metadata={"wants": "a view"})
    world.run(60.0)
    before = world.counts["inputs_queued_in_pause"]
    world.run(30.0)
    return (world.counts["inputs_queued_in_pause"] - before) / idle


@pytest.mark.slow
def test_stalled_voters_get_about_their_idle_load() -> None:
    assert load_while_stalled() < 1.8


@pytest.mark.slow
def test_the_check_finds_probes_that_do_not_back_off(monkeypatch) -> None:
    monkeypatch.setattr(pacing, "BACKOFF_AFTER", 10**6)
    assert load_while_stalled() > 1.8


def test_a_member_without_a_vote_stops_asking_when_its_doubt_is_over() -> None:
    world, members = cluster(10)
    subject = next(one for one in world.newest.subjects(members[5]) if one not in members[:3])
    world.black_hole(members[5], subject)
    world.run(10.0)
    world.heal()
    world.run(40.0)
    assert world.stats()["random_syncs"]
    sent = Counter()
    world.watch(lambda _, message: sent.update([type(message)]))
    before = world.stats()["random_syncs"]
    world.run(30.0)
    assert sent[Probe]
    assert not sent[GossipBatch]
    assert world.stats()["random_syncs"] == before


def crash_among_lease_holders(seed):
    """Return the longest queue of a slow voter after the crash of one of 100 members, and the world."""
    world, members = cluster(100, voters=5, seed=seed)

    def release(address, event):
        if isinstance(event, Installed):
            view, process = event.configuration, world.processes_of(address)[-1]
            step = lambda node, now: node.release(view.cluster_id, view.version, now)  # noqa: E731 (short)
            world.after(0.0, lambda: world.call(process, step))

    world.subscribe(release)
    for process in world.live:
        world.call(process, lambda node, now: node.use_lease(True, now))
    world.run(2.0)
    world.slow(members[:5], 0.005)
    world.run(4.0)
    world.crash(members[-1])
    longest = 0
    for _ in range(80):
        world.run(0.1)
        longest = max(longest, *(len(process.queue) for process in world.live))
    return longest, world


@pytest.mark.slow
def test_a_new_view_queues_about_one_message_per_member_at_the_keeper() -> None:
    queues, worlds = zip(*map(crash_among_lease_holders, (1, 2, 3)), strict=True)
    assert median(queues) < 150  # a single peak varies by a third, with the phase of the renewals
    assert all(world.agreed() and not world.stats()["Evicted"] for world in worlds)


@pytest.mark.slow
def test_the_check_finds_a_keeper_that_queries_all_at_once(monkeypatch) -> None:
    monkeypatch.setattr(keeper, "WINDOW", 10**6)
    assert median(crash_among_lease_holders(seed)[0] for seed in (1, 2, 3)) >= 150


@pytest.mark.parametrize("size", [pytest.param(60, marks=SLOW), pytest.param(200, marks=pytest.mark.verify)])
def test_members_on_two_slow_cores_remove_a_twentieth_and_keep_their_quorum(size) -> None:
    world = World(2, processors=costs(0.2), trace_limit=0)
    members = world.add_members(5) + world.add_members(size - 5, votes=False)
    world.start()
    world.expect_agreement(60.0)
    world.run(8.0)
    world.set_processors(costs(600 / size))
    world.run(10.0)
    world.crash(members[-size // 20 :])
    world.expect_agreement(25.0)
    assert not world.stats()["QuorumLost"]


def test_half_of_an_overloaded_cluster_leaves_without_opening_a_connection(monkeypatch) -> None:
    world, links, send = World(1, processors=costs(0.2), trace_limit=0), set(), Outbox.send
    world.add_members(40)
    world.start()
    world.expect_agreement(60.0)
    world.set_processors(replace(costs(15), prompt_timers=True))
    world.run(12.0)
    view = world.newest
    leavers = view.voters[20:]  # the root must ask a majority of those that stay, so it stays too

    def record(outbox, to, message):
        links.add((message.sender, to))
        send(outbox, to, message)

    monkeypatch.setattr(Outbox, "send", record)
    world.leave(leavers)
    assert world.run_until(lambda: len(world.live) == world.newest.size == 20 and world.agreed(), 30.0)
    assert world.stats()["leaves_delayed"], "the leaves were overdue"
    assert not world.stats()["QuorumLost"]
    assert not {(sender, to) for sender, to in links if sender in leavers and to not in view.subjects(sender)}
