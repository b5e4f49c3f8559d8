"""What a witness does with the details of Kubernetes: scenarios, and planted bugs that they must catch."""

import asyncio
from dataclasses import replace

import pytest

import rapid
from rapid import discovery
from rapid._member.seeding.witness import find_platform
from rapid.protocol.clearance.siblings import Sibling, Siblings
from rapid.protocol.clearance.witness import Details, Witness
from rapid.testing import VirtualNetwork, virtual
from tests.support.markers import verify_except

from .platforms import Api


class Service(Api):
    """Its pods can belong to several releases, each of which selects only its own."""

    def __init__(self, network):
        super().__init__(network, handles_sigterm=True)
        self._failures = self.look_ups = self.hang = 0
        self.releases, self.strangers, self.crashed = {}, [], frozenset()
        self.others = []
        """Addresses in the namespace that belong to no release."""
        self.is_down = False
        self.is_one_deployment = self.searches = True

    def create_witness(self, look_up, pod):
        witness = super().create_witness(look_up, pod)
        find_platform(witness).searches = self.searches
        return witness

    async def answer(self, pod):
        self.look_ups += 1
        if self.is_down:
            await asyncio.sleep(self.hang)
            raise OSError("the API server answers 503")
        listed = await super().answer(pod)
        foreign = {one.address for one in self._runs if self.releases.get(one) != self.releases.get(pod)}
        return [one for one in listed if one not in foreign] + self.strangers

    def read_details(self, pod):
        return super().read_details(pod)._replace(crashed=self.crashed)

    def find_siblings(self, pod):
        pods = list(self._runs)
        return [Sibling(one, True, False) for one in self.others] + [
            Sibling(
                rapid.Endpoint.parse(one.address), pods.index(one) < pods.index(pod), self.is_one_deployment
            )
            for one in pods
            if self.releases.get(one) != self.releases.get(pod)
        ]

    def release(self, name):
        self.releases[pod := self.create()] = name
        return pod

    async def fail_for(self, seconds):
        self.is_down = True
        await asyncio.sleep(seconds)
        self.is_down = False


async def start(network, replicas, wait=None):
    service = Service(network)
    service.scale(replicas)
    await service.settle()
    if wait is not None:  # a rollout keeps the clearance
        service.witness_wait = wait
        await service.roll_out()
        await service.settle(30)
    return service


async def a_release_with_its_own_selector_waits_for_the_old_one(network):
    service = await start(network, 1)
    (old,), new = list(service.pods), service.release("2")
    await asyncio.sleep(40)
    assert (old.cluster.view.size, new.cluster.view.size) == (1, 1), "they have merged"
    assert new.cluster.status.work_blocked
    assert old.address in new.cluster.status.reason
    assert old.cluster.status.reason is None
    service.delete(old)
    await service.settle(30)


async def an_old_release_that_does_not_answer_is_waited_for(network):
    service = await start(network, 1)
    network.isolate(service.pods[0].address)
    new = service.release("2")
    await asyncio.sleep(40)
    assert service.pods[0].address in new.cluster.status.reason


async def a_lost_release_stops_before_the_next_one_begins(network):
    service = await start(network, 1)
    (old,), _ = list(service.pods), service.release("2")
    await asyncio.sleep(30)
    service.cut_off([old])
    del service._runs[old]  # deleted by force, while it still relies on its last look-up
    service.pods.remove(old)
    await asyncio.sleep(10)
    await service.settle(30)


async def a_release_that_has_only_lapsed_is_still_waited_for(network):
    service = await start(network, 1)
    (old,), new = list(service.pods), service.release("2")
    find_siblings = service.find_siblings
    service.find_siblings = lambda pod: [one._replace(is_older=pod is old) for one in find_siblings(pod)]
    await asyncio.sleep(15)
    old.is_cut_off = True
    await asyncio.sleep(35)
    old.is_cut_off = False
    await asyncio.sleep(10)
    assert set(service.find_workers().values()) == {old}, "the old release has lost its work"
    assert new.cluster.status.work_blocked


async def overtake(network, replicas=1):
    """Cut a release off with its pods unchanged, until one in another Deployment works."""
    service = await start(network, replicas)
    service.is_one_deployment, old = False, list(service.pods)
    fault = network.isolate(*(pod.address for pod in old))
    for pod in old:
        pod.is_cut_off = True
    new = service.release("2")
    await service.wait(lambda: list(service.find_workers().values()) == [new] * 3, 40, "no work has begun")
    fault.end()
    for pod in old:
        pod.is_cut_off = False
    return service, old, new


async def an_overtaken_release_waits_for_the_new_one(network):
    service, old, new = await overtake(network, 2)
    await asyncio.sleep(35)
    assert all(new.address in pod.cluster.status.reason for pod in old)
    await service.fail_for(20)
    await service.wait(service.is_working, 12, "work has not resumed")
    assert set(service.find_workers().values()) == {new}
    service.delete(new)
    await service.settle(30)


async def one_of_two_lapsed_releases_resumes(network):
    service, (old,), new = await overtake(network)
    await service.fail_for(20)
    await asyncio.sleep(35)
    assert list(service.find_workers().values()) == [old] * 3
    assert old.address in new.cluster.status.reason


async def two_releases_never_wait_for_each_other(network):
    service, _, new = await overtake(network)
    await asyncio.sleep(15)
    new.is_cut_off = True
    await asyncio.sleep(12)
    service.set_listed(new, True)  # a changed pod
    new.is_cut_off = False
    await service.wait(service.is_working, 35, "work has not resumed")


async def a_rollout_without_the_search_frees_a_second_tenant(network):
    north, south = await start(network, 1), Service(network)
    south.others = [north.pods[0].cluster.endpoint]
    first = south.create()
    await asyncio.sleep(30)
    assert "search_namespace=False" in first.cluster.status.reason
    before, owners = first.cluster.view.cluster_id, dict(north.owners)
    south.searches = False
    await south.roll_out()
    await south.settle(30)
    await south.fail_for(12)
    await south.settle(8)
    assert south.pods[0].cluster.view.cluster_id == before
    assert north.is_whole()
    assert north.owners == owners


async def a_long_wait_does_not_delay_the_search_after_a_lapse(network):
    service = await start(network, 1, wait=150)
    service.others = [(await network.add(cluster_name="mail")).endpoint]
    await service.fail_for(100)
    look_ups = service.look_ups
    await network.until(lambda: service.look_ups > look_ups, 11)
    assert not service.is_working()
    await service.settle(6)


async def the_older_of_two_new_releases_works(network):
    service = Service(network)
    first, _ = service.release("blue"), service.release("green")
    await asyncio.sleep(45)
    assert list(service.find_workers().values()) == [first] * 3


async def other_services_delay_nothing_and_never_merge(network):
    service = Service(network)
    others = [await network.add(cluster_name="mail"), await network.add(seeds=[])]
    network.isolate(silent := network.address())
    service.others = [*(one.endpoint for one in others), rapid.Endpoint.parse(str(silent))]
    service.scale(1)
    await service.settle(26)
    for cluster in (*others, service.pods[0].cluster):
        assert (cluster.view.size, cluster.status.reason, cluster.stats["other_clusters_found"]) == (
            1,
            None,
            0,
        )


async def unchanged_pods_resume_at_once_beside_a_silent_one(network):
    service = await start(network, 2)
    service.strangers.append(silent := str(network.address()))
    network.isolate(silent)
    await asyncio.sleep(10)
    assert all(silent in pod.cluster.status.reason and pod.cluster.status.is_ready for pod in service.pods)
    await asyncio.sleep(20)
    assert "a listed replica does not answer" in network.timeline()
    await service.fail_for(20)
    assert not service.find_workers()
    await service.settle(8)
    service.strangers.clear()
    await network.until(lambda: service.pods[0].cluster.status.reason is None, 5)


async def a_pod_that_was_dropped_during_its_outage_asks_before_it_works(network):
    service = await start(network, 3)
    survivor, *host = service.pods
    network.isolate(survivor.address)
    for pod in host:
        pod.is_cut_off = True
    service.drop(host)
    await asyncio.sleep(10)
    await service.wait(service.is_working, 30, "work has not resumed")
    for pod in host:
        pod.is_dropped = pod.is_cut_off = False
        service.set_listed(pod, True)
    await asyncio.sleep(25)
    assert set(service.find_workers().values()) == {survivor}


async def a_crashed_member_beside_a_sidecar_is_not_waited_for(network):
    service = await start(network, 2)
    survivor, victim = service.pods
    victim.kubelet.cancel()  # it stays listed
    await service.kill(victim)
    await asyncio.sleep(30)
    assert not service.find_workers(), "a refusal alone has ended the cluster"
    service.crashed = frozenset([rapid.Endpoint.parse(victim.address)])
    await service.wait(service.is_working, 20, "work has not resumed")
    assert survivor.cluster.stats["witnessed_recoveries"] == 1


async def a_crashed_sidecar_ends_no_cluster(network):
    service = await start(network, 2)
    before = service.pods[0].cluster.view.cluster_id
    service.crashed = frozenset(rapid.Endpoint.parse(pod.address) for pod in service.pods)
    with network.isolate(service.pods[0].address):
        await asyncio.sleep(30)
    await service.settle()
    assert service.pods[0].cluster.view.cluster_id == before


async def a_long_wait_outlasts_five_minutes(network):
    service = await start(network, 2, wait=600)
    await asyncio.sleep(network.random.uniform(0, 45))
    before, look_ups = dict(service.owners), service.look_ups
    service.hang = network.random.choice((0, 1000))
    await service.fail_for(300)
    await asyncio.sleep(40)
    assert service.is_whole()
    assert service.owners == before
    assert service.look_ups - look_ups < 100


def ignore_siblings(patch):
    patch.setattr(Siblings, "find_rivals", lambda self, now: [])


def forget_rivals_at_once(patch):
    on_search = Siblings.on_search
    patch.setattr(Siblings, "on_search", lambda self, *rest: (self._rivals.clear(), on_search(self, *rest)))


def hide_claims(patch):
    patch.setattr(Witness, "has_claim", False)


def omit_claims(patch):
    on_ack = Siblings.on_ack
    patch.setattr(
        Siblings, "on_ack", lambda self, ack, now: on_ack(self, replace(ack, sender_has_claim=None), now)
    )


def resume_without_a_search(patch):
    patch.setattr(Witness, "_suspend", lambda self: None)


def rank_siblings(patch):
    on_ack = Siblings.on_ack
    patch.setattr(Siblings, "on_ack", lambda self, *rest: on_ack(self, *rest) and False)


def ignore_revisions(patch):
    patch.setattr(Api, "read_details", lambda self, pod: Details("1"))


def trust_any_refusal(patch):
    is_gone = Witness._is_gone
    patch.setattr(
        Witness,
        "_is_gone",
        lambda self, one, now: one.endpoint in self._closed_since or is_gone(self, one, now),
    )


PLANTED = [
    (a_release_with_its_own_selector_waits_for_the_old_one, ignore_siblings, "both work"),
    (a_release_with_its_own_selector_waits_for_the_old_one, rank_siblings, "merged"),
    (an_old_release_that_does_not_answer_is_waited_for, ignore_siblings, "both work"),
    (a_lost_release_stops_before_the_next_one_begins, forget_rivals_at_once, "both work"),
    (a_release_that_has_only_lapsed_is_still_waited_for, hide_claims, "has lost its work"),
    (an_overtaken_release_waits_for_the_new_one, resume_without_a_search, "both work"),
    (one_of_two_lapsed_releases_resumes, resume_without_a_search, "both work"),
    (two_releases_never_wait_for_each_other, omit_claims, "not resumed"),
    (a_pod_that_was_dropped_during_its_outage_asks_before_it_works, ignore_revisions, "both work"),
    (a_crashed_member_beside_a_sidecar_is_not_waited_for, trust_any_refusal, "a refusal alone"),
]
SCENARIOS = [
    *dict.fromkeys(scenario for scenario, _, _ in PLANTED),
    the_older_of_two_new_releases_works,
    a_rollout_without_the_search_frees_a_second_tenant,
    a_long_wait_does_not_delay_the_search_after_a_lapse,
    other_services_delay_nothing_and_never_merge,
    unchanged_pods_resume_at_once_beside_a_silent_one,
    a_crashed_sidecar_ends_no_cluster,
    pytest.param(a_long_wait_outlasts_five_minutes, marks=pytest.mark.slow),
]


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


@pytest.mark.parametrize(("listed_after", "latency"), [(2, 0), (20, 0), (0, 12)])
@virtual
async def test_a_long_wait_delays_no_join_and_accepts_slow_answers(network, listed_after, latency):
    address, began, calls = network.address(), network.now, []

    async def look_up():
        calls.append(network.now)
        await asyncio.sleep(latency)
        return [address] * (network.now >= began + listed_after)

    async with rapid.Cluster(address, seeds=discovery.witness(look_up, wait=600)):
        assert network.now - began < listed_after + latency + 5
        await asyncio.sleep(5)
        calls.clear()
        await asyncio.sleep(30)
        assert len(calls) <= 1, "a member asks once in a fourteenth of the wait"
