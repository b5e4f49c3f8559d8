"""The rules of the witness in docs/internals/ownership.md: scenarios, and planted bugs that they must
catch.
"""

import asyncio
from dataclasses import replace
from math import inf

import pytest

import rapid
from rapid import discovery
from rapid._tools.agent.agent_config import AgentConfig
from rapid.protocol.clearance.absence import Absence
from rapid.protocol.clearance.listing import Listing
from rapid.protocol.clearance.witness import Witness
from rapid.testing import VirtualNetwork, virtual
from tests.support.markers import verify_except

from .deployment import Deployment
from .events import RESUMES_WITHIN


async def start(network, replicas):
    service = Deployment(network)
    service.lag = 0
    service.scale(replicas)
    await service.settle()
    return service


def show_only(service, *groups):
    """Let each pod of a group see only that group."""
    seen = {pod: [one.address for one in group] for group in groups for pod in group}
    service.distort = lambda pod, addresses: seen.get(pod, addresses)


async def resume(service):
    await service.wait(service.is_working, RESUMES_WITHIN, "work has not resumed")


async def a_dropped_majority_stops_first(network):
    service = await start(network, 3)
    survivor, *host = service.pods
    old = survivor.cluster.view.cluster_id
    service.cut_off(host)
    service.drop(host)
    await asyncio.sleep(3)
    await resume(service)
    assert set(service.find_workers().values()) == {survivor}
    (dropped,) = [change for change in survivor.changes if isinstance(change, rapid.VotersDropped)]
    assert (dropped.cluster_id, set(map(str, dropped.voters))) == (old, {pod.address for pod in host})
    assert isinstance(survivor.changes[survivor.changes.index(dropped) + 1], rapid.ViewGap)
    assert survivor.cluster.stats["witnessed_recoveries"] == 1
    assert "continuing without the voters that the witness has dropped" in network.timeline()
    assert "the witness has not listed" in host[0].cluster.status.reason


async def replacements_wait_for_replicas_that_they_never_saw(network):
    service = await start(network, 1)
    (old,) = service.pods
    listed = [old.address]
    network.isolate(old.address)
    service.drop([old])
    service.distort = lambda pod, addresses: listed if pod is old else addresses
    new = [service.create(), service.create()]
    await network.until(lambda: any(pod.joined_at < inf for pod in new))
    await asyncio.sleep(3)  # the lag that the rules tolerate
    listed.clear()
    await resume(service)


async def a_cluster_that_is_listed_again_asks_before_it_works(network):
    service = await start(network, 3)
    survivor, *host = service.pods
    partition = network.isolate(survivor.address)
    service.drop(host)
    await asyncio.sleep(3)
    await resume(service)
    for pod in host:
        pod.is_dropped = False
        service.set_listed(pod, True)
    await asyncio.sleep(25)
    assert set(service.find_workers().values()) == {survivor}
    assert survivor.address in host[0].cluster.status.reason
    partition.end()
    await service.settle()


async def a_minority_that_missed_a_rollout_stays_idle(network):
    service = await start(network, 3)
    behind, *others = service.pods
    before = behind.cluster.view.cluster_id
    partition = network.isolate(behind.address)
    await others[0].cluster.wait_for(predicate=lambda view: view.size == 2)
    for pod in others:
        new = service.create()
        await network.until(lambda new=new: new.joined_at < inf)
        service.delete(pod)
    await asyncio.sleep(30)
    assert behind.cluster.view.cluster_id == before
    partition.end()
    await service.settle()


async def an_unlisted_member_stops_beside_a_quorum(network):
    service = await start(network, 3)
    worker = service.find_workers()["a"]
    service.distort = lambda pod, addresses: [] if pod is worker else addresses
    await asyncio.sleep(11)
    assert worker not in service.find_workers().values()
    assert not worker.cluster.status.is_ready
    service.distort = None
    await service.settle(5)
    assert worker.cluster.stats["witness_lapses"] == 1


async def a_failed_answer_drops_nobody(network):
    service = await start(network, 2)
    one, other = service.pods
    before = one.cluster.view.cluster_id
    partition = network.isolate(other.address)
    service.distort = lambda pod, addresses: [pod.address] * (int(network.now) % 6 < 5) or addresses
    await asyncio.sleep(30)
    service.distort = lambda pod, addresses: []
    await asyncio.sleep(30)
    partition.end()
    service.distort = None
    await service.settle()
    assert one.cluster.view.cluster_id == before


async def a_partial_answer_ends_no_cluster(network):
    service = await start(network, 2)
    before = service.pods[0].cluster.view.cluster_id
    show_only(service, *([pod] for pod in service.pods))
    await asyncio.sleep(25)
    assert service.is_whole()
    assert service.pods[0].cluster.view.cluster_id == before


async def a_joiner_interrupts_no_work(network):
    service = await start(network, 1)
    (founder,), before = service.pods, dict(service.owners)
    service.scale(2)
    await service.settle(10)
    for _ in range(100):  # the founder's lease now needs the joiner's grants
        assert founder.cluster.lease.valid, "the founder has lost its lease"
        await asyncio.sleep(0.1)
    assert all(term == before[shard] for shard, term in service.owners.items() if term[0] is founder)


async def an_evicted_member_continues_alone(network):
    service = await start(network, 3)
    evicted, *others = service.pods
    with network.suspend(evicted.address):
        await others[0].cluster.wait_for(predicate=lambda view: view.size == 2)
    await network.until(lambda: any(isinstance(change, rapid.Evicted) for change in evicted.changes))
    await service.lose(others)
    for pod in others:
        service.delete(pod)
    await resume(service)
    await service.settle()


async def a_member_without_a_witness_clears_nobody(network):
    old = await network.add(cluster_name="shop")
    address = network.address()
    seeds = discovery.witness(discovery.static([old.endpoint, address]), wait=14)
    async with (
        rapid.Cluster(address, seeds=seeds, cluster_name="shop") as new,
        rapid.singleton(new, lambda token: asyncio.Event().wait(), name=""),
    ):
        await asyncio.sleep(13)
        assert not new.work[0].running, "it was cleared early"
        await network.until(lambda: new.work[0].running, 7)


async def a_process_joins_only_when_it_sees_itself_listed(network):
    service = await start(network, 1)
    (old,), new = list(service.pods), service.create()
    service.distort = lambda pod, addresses: [old.address] if pod is new else addresses
    await asyncio.sleep(15)
    assert old.cluster.view.size == 1
    service.distort = None
    await service.settle(5)


async def an_outranked_cluster_asks_again_before_it_works(network):
    addresses = [network.address() for _ in range(3)]
    lists = {addresses[0]: addresses[:1], addresses[1]: addresses[1:], addresses[2]: addresses[1:]}
    members = {}

    async def run(address):
        async def look_up():
            return lists[address]

        cluster = rapid.Cluster(address, seeds=discovery.witness(look_up, wait=14), cluster_name="shop")
        async with cluster, rapid.singleton(cluster, lambda token: asyncio.Event().wait(), name=""):
            members[address] = cluster
            await asyncio.Event().wait()

    def count_workers():
        return sum(member.work[0].running for member in members.values())

    for address in addresses[::-1]:
        network.launch(run, address)
    await network.until(lambda: count_workers() == 2)  # the lists have kept two clusters apart
    lists.update(dict.fromkeys(addresses, addresses))
    await network.until(lambda: members[addresses[0]].status.outranked_by)
    network.isolate(addresses[0])
    await asyncio.sleep(15)
    assert count_workers() == 1, "both work"


def never_lapse(patch):
    patch.setattr(Listing, "is_listed", lambda self, now: bool(self.addresses))


def hold_while_unlisted(patch):
    patch.setattr(Absence, "may_hold", lambda self, now: True)


def skip_the_wait(patch):
    patch.setattr(Witness, "_is_complete", lambda self, now: not self._find_unaccounted(now))


def trust_every_member(patch):
    on_ack = Witness.on_ack
    patch.setattr(
        Witness, "on_ack", lambda self, ack, now: on_ack(self, replace(ack, sender_is_cleared=True), now)
    )


def stay_cleared(patch):
    patch.setattr(Witness, "revoke", lambda self: None)


def skip_the_census(patch):
    patch.setattr(Witness, "_find_unaccounted", lambda self, now: [])


def drop_at_once(patch):
    record = Listing.record

    def forget(self, *answer):
        self.recent.clear()
        return record(self, *answer)

    patch.setattr(Listing, "record", forget)


def never_vouch(patch):
    patch.setattr(Witness, "_is_vouched", lambda self, mine, now: False)


PLANTED = [
    (a_dropped_majority_stops_first, never_lapse, "both work"),
    (an_unlisted_member_stops_beside_a_quorum, hold_while_unlisted, "not in"),
    (replacements_wait_for_replicas_that_they_never_saw, skip_the_wait, "both work"),
    (replacements_wait_for_replicas_that_they_never_saw, trust_every_member, "both work"),
    (a_cluster_that_is_listed_again_asks_before_it_works, stay_cleared, "both work"),
    (a_cluster_that_is_listed_again_asks_before_it_works, skip_the_census, "both work"),
    (a_minority_that_missed_a_rollout_stays_idle, skip_the_census, "both work"),
    (a_failed_answer_drops_nobody, drop_at_once, "both work"),
    (a_member_without_a_witness_clears_nobody, trust_every_member, "cleared early"),
    (an_outranked_cluster_asks_again_before_it_works, stay_cleared, "both work"),
    (a_joiner_interrupts_no_work, never_vouch, "has lost its lease"),
]
SCENARIOS = [
    *dict.fromkeys(scenario for scenario, _, _ in PLANTED),
    a_partial_answer_ends_no_cluster,
    an_evicted_member_continues_alone,
    a_process_joins_only_when_it_sees_itself_listed,
]


@pytest.mark.first_case
@pytest.mark.parametrize("scenario", SCENARIOS)
@pytest.mark.parametrize("seed", verify_except(range(2), 0))
def test_scenario(scenario, seed):
    VirtualNetwork(seed=seed).run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize(("scenario", "plant", "complaint"), PLANTED)
def test_a_planted_bug_is_caught(scenario, plant, complaint, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(AssertionError, match=complaint):
        VirtualNetwork().run(scenario)


@virtual
async def test_a_process_that_is_not_listed_says_so(network):
    async def others():
        return ["10.0.0.1:7400"]

    address = network.address()
    with pytest.raises(rapid.JoinError, match=f"lists 10.0.0.1:7400, .* {address}"):
        await rapid.Cluster(address, seeds=discovery.witness(others, wait=14)).start()


@pytest.mark.parametrize(
    ("options", "wait", "complaint"),
    [
        ({"state": "file"}, 14, "omit state"),
        ({"cluster_id": 32 * "a"}, 14, "omit cluster_id"),
        ({}, 7, "at least 8 s"),
        ({}, inf, "finite"),
        ({}, "soon", "wait"),
    ],
)
def test_options_that_contradict_a_witness_are_refused(options, wait, complaint):
    with pytest.raises(rapid.SettingsError, match=complaint):
        rapid.Cluster(
            "127.0.0.1:0", seeds=discovery.witness(discovery.dns("shop", 7400), wait=wait), **options
        )


@pytest.mark.parametrize("provider", [["10.0.0.1:7400"], discovery.directory("/run/shop")])
def test_only_a_plain_provider_can_be_a_witness(provider):
    with pytest.raises(rapid.SettingsError, match="provider"):
        discovery.witness(provider)


def test_an_agent_takes_a_witness_only_with_a_provider():
    with pytest.raises(rapid.SettingsError, match="omit state"):
        AgentConfig(
            listen="127.0.0.1:7400", seed_dns="shop:7400", witness=True, witness_wait=14, state="file"
        ).cluster()
    with pytest.raises(rapid.SettingsError, match="all replicas"):
        AgentConfig(listen="127.0.0.1:7400", seeds=("10.0.0.1:7400",), witness=True).cluster()
