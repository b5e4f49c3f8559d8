"""With ``bootstrap_expect``, no partition during a start gives two owners. Each planted bug gives two."""

import asyncio
from functools import partial

import pytest

from rapid.protocol import transitions
from rapid.protocol.clearance.gathering import Gathering
from rapid.protocol.join.contacts import Contacts
from rapid.testing import VirtualNetwork
from tests.support.markers import slow_except
from tests.virtual.connections.replicas import Replicas
from tests.virtual.fixed_hosts.run import TwoOwners
from tests.virtual.fixed_hosts.starts import PARTITION, Run, Start, draw, has_two_owners

MOMENTS = [step / 100 for step in range(16)]


def an_admitted_seed_counts_unheard(plant):
    real = Gathering.follow

    def follow(self, view, now):
        self._heard.update(view.endpoints)
        real(self, view, now)

    plant.setattr(Gathering, "follow", follow)


def the_wait_ends_at_bootstrap_expect(plant):
    real = Contacts.count_needed_seeds
    plant.setattr(Contacts, "count_needed_seeds", lambda self, expected: min(real(self, expected), expected))


def a_survivor_forgets_the_wait(plant):
    real = transitions.found
    plant.setattr(transitions, "found", lambda parts, rule, now, **_: real(parts, rule, now))


def cut(roles, expected, side, **more):
    return Start(roles, expected, (side,), 0.0, latency=0.01, **more)


STARTS = {
    "four seeds": (cut("SSSSr", 3, (0, 4)), None),
    "further replicas": (cut("SSSrrr", 2, (0, 3, 4, 5)), an_admitted_seed_counts_unheard),
    "a small bootstrap_expect": (cut("SSSSSSS", 3, (0, 1, 2)), the_wait_ends_at_bootstrap_expect),
    "listed workers": (cut("SwwSSSS", 3, (0, 1, 2)), the_wait_ends_at_bootstrap_expect),
    "more workers than voters": (cut("SwwSSww", 2, (0, 1, 2, 5)), None),
    "after a restart": (
        cut("SwwSSSS", 3, (0, 1, 2), restarted=(3, 4, 5, 6)),
        the_wait_ends_at_bootstrap_expect,
    ),
}


@pytest.mark.parametrize("name", slow_except(STARTS, "further replicas"))
def test_a_partition_at_any_moment_leaves_one_owner(name, monkeypatch):
    start, bug = STARTS[name]
    starts = [start._replace(at=at) for at in MOMENTS]
    assert not list(filter(has_two_owners, starts))
    if bug is not None:
        bug(monkeypatch)
        assert any(map(has_two_owners, starts))


@pytest.mark.slow
def test_five_real_seeds_have_one_owner_whenever_a_partition_begins(monkeypatch):
    async def main(at, network):
        replicas = Replicas(network, 5)
        replicas.launch(replicas.addresses, works=True, bootstrap_expect=3)
        await asyncio.sleep(at)
        network.partition(replicas.addresses[:2])
        await asyncio.sleep(PARTITION)
        return replicas.was_doubled

    def is_doubled(at):
        return VirtualNetwork().run(partial(main, at))

    assert not list(filter(is_doubled, MOMENTS))
    an_admitted_seed_counts_unheard(monkeypatch)
    assert any(map(is_doubled, MOMENTS))


def test_a_cluster_that_ends_while_it_waits_for_seeds_passes_the_wait_on(monkeypatch):
    def restart_the_only_other_member():
        (run := Run(cut("SrSS", 2, (0, 1)))).divide()
        assert run.world.view_of(run.hosts[0]).size == 2
        run.world.restart(run.hosts[1])
        run.world.run(PARTITION)

    restart_the_only_other_member()
    a_survivor_forgets_the_wait(monkeypatch)
    with pytest.raises(TwoOwners):
        restart_the_only_other_member()


@pytest.mark.parametrize("seed", range(10))
def test_a_random_start_has_one_owner_and_works_after_the_partition(seed):
    (run := Run(draw(seed))).divide()
    run.heal()


@pytest.mark.slow
@pytest.mark.parametrize("bug", [an_admitted_seed_counts_unheard, the_wait_ends_at_bootstrap_expect])
def test_the_random_starts_catch_a_planted_bug(bug, monkeypatch):
    bug(monkeypatch)
    assert any(has_two_owners(draw(seed)) for seed in range(300))
