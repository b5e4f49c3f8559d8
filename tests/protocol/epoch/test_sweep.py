"""Which voters probe others than their subjects; tests/protocol/clusters/test_voters.py shows why."""

from collections import Counter

import pytest

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import Message, Probe
from rapid.settings import Settings
from rapid.simulation import ANY, Link, World


def test_busy_members_of_a_large_cluster_do_not_probe_all_others_when_a_failure_stays_undecided() -> None:
    settings = Settings.lan()
    world = World(1, settings)
    members = world.add_members(60, seeds=["m0:7400", "m1:7400"])
    world.start()
    world.expect_agreement(30.0)
    world.slow(members, 0.2)
    world.crash(members[-30:])
    at_once: Counter[tuple[Endpoint, float]] = Counter()

    def count(sender: Endpoint, message: Message) -> None:
        at_once[sender, world.now] += isinstance(message, Probe)

    world.watch(count)
    assert not world.run_until(world.agreed, 2 * settings.quorum_timeout)
    assert max(at_once.values()) <= 2 * settings.k


@pytest.mark.slow
def test_a_few_lossy_members_do_not_make_the_voters_probe_the_whole_cluster() -> None:
    world = World(1, rejoin=False)
    voter, *_ = world.add_members(3)
    lossy = world.add_members(147, votes=False)[:3]
    world.start()
    world.expect_agreement(10.0)
    world.run(3.0)
    probed = set()
    world.watch(lambda sender, sent: sender == voter and isinstance(sent, Probe) and probed.add(sent.target))
    world.link(ANY, lossy, Link(loss=0.8))
    assert world.run_until(lambda: world.newest.size < 150, 30.0)
    assert not any(endpoint in world.newest for endpoint in lossy)
    assert world.newest.size == 147
    assert len(probed) < 60
