"""Each test causes a trouble, does what the finding says at the addresses that it names, and sees it heal.

test_real_remedies.py has the remedies that need a shell or TLS.
"""

import asyncio
import re
from contextlib import suppress

import pytest

import rapid
from rapid.testing import virtual
from tests.support.markers import SLOW
from tests.virtual.diagnosis.operator import Operator
from tests.virtual.diagnosis.service import Service, idle, work
from tests.virtual.lifecycles.deployment import Deployment

with_and_without_state = pytest.mark.parametrize("durable", [False, True])


async def await_findings(network, condition, addresses, pause=5):
    operator = Operator(network)
    for _ in range(25):
        if condition(findings := (await operator.examine(*addresses))[1]):
            return findings
        await asyncio.sleep(pause)
    raise AssertionError(findings)


async def find(network, code, *addresses):
    findings = await await_findings(network, lambda found: code in [one.code for one in found], addresses)
    return next(one for one in findings if one.code == code)


async def heals(network, finding, *addresses, pause=5):
    def is_over(findings):
        return not any(one.is_problem or one.code == finding.code for one in findings)

    await await_findings(network, is_over, addresses, pause)


async def restart_as_told(service, finding, folder):
    stopped, files, seed = re.search(
        r"stop (?:all of )?(.*?)(, delete \w+ state files?,)? and start \w+ again with (\S+) as",
        finding.remedy,
    ).groups()
    await service.network.stop(*(addresses := stopped.split(", ")))
    await asyncio.gather(
        *(
            service.add(address, seeds=[seed], **{"state": folder / address} if files else {})
            for address in addresses
        )
    )


def keep_joining(network, address=None, **options):
    async def main(address):
        while True:
            with suppress(rapid.JoinError):
                async with rapid.Cluster(address, **options):
                    await idle()
            await asyncio.sleep(1)

    return str(network.launch(main, address).endpoint)


@pytest.mark.each_value
@with_and_without_state
@pytest.mark.parametrize("first_seed_survives", [False, True])
@pytest.mark.parametrize(
    "choice", ["start the missing", pytest.param("force", marks=SLOW), pytest.param("restart", marks=SLOW)]
)
@virtual
async def test_quorum_lost(network, tmp_path, durable, first_seed_survives, choice):
    service = await Service(network, 4, durable=durable).start(None)
    a, b, *lost = service.addresses[:: 1 if first_seed_survives else -1]
    await network.crash(*lost)
    await asyncio.sleep(25)
    finding = await find(network, "quorum_lost", a)
    assert set(finding.suspects) == set(lost)
    if choice == "start the missing":
        await asyncio.gather(*map(network.restart, finding.suspects))
    elif choice == "force":
        await service.members[re.search(r"in the process of (\S+),", finding.remedy)[1]].force_new_cluster()
    else:
        await restart_as_told(service, finding, tmp_path)
    await service.settle(None if choice == "start the missing" else [a, b])
    await heals(network, finding, a)


@pytest.mark.slow
@virtual
async def test_quorum_lost_after_only_one_voter_was_restarted(network):
    service = await Service(network, 3).start(None)
    a, b, c = service.addresses
    await network.crash(b, c)
    keep_joining(network, b, seeds=service.addresses)
    await asyncio.sleep(25)
    finding = await find(network, "quorum_lost", a)
    assert (finding.suspects, b in finding.text) == ([c], True)
    assert "seeds" not in (await find(network, "not_a_member", a)).remedy
    await network.restart(*finding.suspects)
    await service.settle()
    await heals(network, finding, a)


@virtual
async def test_hung_names_the_work_that_stands_still(network):
    [address] = (await Service(network, 1).start(work)).addresses
    await asyncio.sleep(10)
    network.block(address, 20)
    finding = await find(network, "hung", address)
    assert "move_when_hung" in finding.remedy
    await heals(network, finding, address)


@virtual
async def test_quorum_lost_where_no_voter_survives(network):
    service = await Service(network, 1).start(None)
    await service.add(survivor := network.address(), votes=False)
    await network.crash(*service.addresses)
    finding = await find(network, "quorum_lost", survivor)
    await service.members[re.search(r"in the process of (\S+),", finding.remedy)[1]].force_new_cluster()
    await heals(network, finding, survivor)


@pytest.mark.each_value
@with_and_without_state
@pytest.mark.parametrize("size", [2, pytest.param(3, marks=SLOW)])
@virtual
async def test_quorum_lost_while_the_voters_run(network, durable, size):
    a, *others = (await Service(network, size, durable=durable).start(None)).addresses
    with network.cut(a, others), network.cut(others, a):
        await asyncio.sleep(25)
        finding = await find(network, "quorum_lost", a)
        assert (a in finding.suspects, "new_cluster" in finding.remedy) == (True, False)
    await heals(network, finding, a, *others)


@pytest.mark.slow
@virtual
async def test_quorum_lost_and_work_blocked_with_a_witness(network):
    service = Deployment(network)
    service.scale(3)
    await service.settle()
    *lost, survivor = service.pods
    await service.lose(lost)
    finding = await find(network, "quorum_lost", survivor.address)
    assert "new_cluster" not in finding.remedy
    for pod in [pod for pod in service.pods if pod.address in finding.suspects]:
        service.delete(pod)
    await heals(network, finding, survivor.address)
    await service.settle()
    service.set_listed(survivor, False)
    finding = await find(network, "work_blocked", survivor.address)
    service.set_listed(survivor, True)
    await heals(network, finding, survivor.address)


@virtual
async def test_an_unlisted_member_that_was_removed_is_sent_to_the_platform(network):
    service = Deployment(network)
    service.scale(3)
    await service.settle()
    service.set_listed(unlisted := service.pods[0], False)
    addresses = [pod.address for pod in service.pods]
    finding = await find(network, "not_a_member", *addresses)
    assert ("platform" in finding.remedy, "seeds" in finding.remedy) == (True, False)
    service.set_listed(unlisted, True)
    await service.settle()


@pytest.mark.each_value
@with_and_without_state
@pytest.mark.parametrize("is_outranked", [False, pytest.param(True, marks=SLOW)])
@virtual
async def test_several_clusters(network, tmp_path, durable, is_outranked):
    one, two = Service(network, 3, durable=durable), Service(network, 2, durable=durable)
    two.options["seeds"] += one.addresses * is_outranked
    with network.cut(one.addresses, two.addresses):
        await asyncio.gather(one.start(None), two.start(None))
        await asyncio.sleep(30)
    await asyncio.sleep(20)
    finding = await find(network, "several_clusters", one.addresses[1], two.addresses[1])
    await restart_as_told(one, finding, tmp_path)
    await one.settle(one.addresses + two.addresses)
    await heals(network, finding, *one.addresses)


@pytest.mark.parametrize("is_gone", [pytest.param(False, marks=SLOW), True])
@virtual
async def test_not_a_member_without_the_first_seed(network, tmp_path, is_gone):
    service = Service(network, 3)
    first, *others = service.addresses
    for address in others:
        keep_joining(network, address, seeds=service.addresses, bootstrap_expect=1)
    finding = await find(network, "not_a_member", *others)
    await (restart_as_told(service, finding, tmp_path) if is_gone else service.add(first))
    await heals(network, finding, *others)


@pytest.mark.each_value
@with_and_without_state
@pytest.mark.parametrize("choice", ["force", pytest.param("restart", marks=SLOW)])
@virtual
async def test_not_a_member_of_a_cluster_that_has_ended(network, tmp_path, durable, choice):
    service = await Service(network, 3, durable=durable).start(None)
    *others, evicted = service.addresses
    with network.suspend(evicted):
        await asyncio.sleep(10)
    await network.until(lambda: network.status(evicted).state == "evicted")
    await network.crash(*others, silent=True)
    finding = await find(network, "not_a_member", evicted)
    if choice == "force":
        await service.members[re.search(r"in the process of (\S+),", finding.remedy)[1]].force_new_cluster()
    else:
        await restart_as_told(service, finding, tmp_path)
    await heals(network, finding, evicted)


@pytest.mark.parametrize("choice", ["start", "replace", "release"])
@pytest.mark.slow
@virtual
async def test_seat(network, choice):
    service = await Service(network, 3, durable=True).start(None)
    await network.stop(service.addresses[0])
    await asyncio.sleep(100)
    finding = await find(network, "seat", asked := service.addresses[1])
    seat, voter = re.search(r"release_seat\('(\S+)'\) in the process of (\S+)\.", finding.remedy).groups()
    if choice == "release":
        await service.members[voter].release_seat(seat)
    else:
        await service.add(seat if choice == "start" else network.address())
    await heals(network, finding, asked)


@with_and_without_state
@pytest.mark.slow
@virtual
async def test_no_answer_and_flapping(network, durable):
    service = await Service(network, 3, durable=durable).start(None)
    victim, asked, _ = service.addresses
    await network.stop(victim)  # a planned stop excuses no later crash
    await network.restart(victim)
    for _ in range(2):
        await service.settle()
        await asyncio.sleep(3)
        await network.crash(victim)
        await asyncio.sleep(3)
        [silent] = [
            one for one in (await Operator(network).examine(victim, asked))[1] if one.code == "no_answer"
        ]
        await network.restart(*silent.suspects)
    finding = await find(network, "flapping", asked)
    assert finding.suspects == [victim]
    await heals(network, finding, victim, pause=300)


@pytest.mark.slow
@virtual
async def test_broken_link(network):
    a, b, c = (await Service(network, 3).start(work)).addresses
    with network.firewall(a, b), network.sever(a, b):
        finding = await find(network, "broken_link", c)
        assert f"from {a} to {b}" in finding.remedy
    await heals(network, finding, c)


@pytest.mark.slow
@virtual
async def test_behind(network):
    service = await Service(network, 3, settings=rapid.Settings.lan(quorum_timeout=60)).start(None)
    *others, c = service.addresses
    with network.cut(others, c):
        finding = await find(network, "behind", c)
        assert finding.suspects == [c]
    await heals(network, finding, c)


@pytest.mark.slow
@virtual
async def test_network_degraded(network):
    addresses = (await Service(network, 5).start(None)).addresses
    with network.link(addresses, addresses, loss=0.25):
        finding = await find(network, "network_degraded", addresses[0])
    await heals(network, finding, addresses[0])


@pytest.mark.parametrize("mistake", [pytest.param("advertise", marks=SLOW), "cluster_name"])
@virtual
async def test_joiner_refused_and_wrong_address(network, mistake):
    service = await Service(network, 2).start(None)
    joiner = keep_joining(network, seeds=service.addresses, **{mistake: network.address()})
    finding = await find(network, "joiner_refused", service.addresses[0])
    if mistake == "advertise":
        finding = await find(network, "wrong_address", joiner)
    await network.stop(joiner)
    await service.add(joiner)
    await heals(network, finding, joiner)


@virtual
async def test_joiner_refused_by_one_observer_names_the_others(network):
    service = await Service(network, 3).start(None)
    seed, other, blocked = service.addresses
    joiner = network.address()
    with network.firewall(blocked, joiner):
        keep_joining(network, joiner, seeds=[seed])
        finding = await find(network, "joiner_refused", seed)
    refusing, reaching = finding.text.split("reached by")
    assert (blocked in refusing, blocked in reaching) == (True, False)
    assert seed in reaching or other in reaching
    await heals(network, finding, joiner)


@pytest.mark.slow
@pytest.mark.each_value
@with_and_without_state
@pytest.mark.parametrize("code", ["hung", "stuck_lock"])
@virtual
async def test_a_restart_frees_the_lock(network, durable, code):
    async def app(cluster):
        async with rapid.locks(cluster) as locks:
            with suppress(rapid.LeaseLost):
                async with locks.hold("ledger"):
                    holders.append(str(cluster.endpoint))
                    await asyncio.sleep(1000 * (len(holders) == 1))
            await idle()

    holders = []
    service = await Service(network, 3, durable=durable).start(app)
    await network.until(lambda: holders)
    if code == "hung":
        network.block(holders[0], 1000)
    finding = await find(network, code, service.addresses[0])
    assert finding.suspects == holders[:1]
    await network.restart(*finding.suspects)
    await network.until(lambda: len(holders) == 4)
    await heals(network, finding, service.addresses[0])


@pytest.mark.slow
@pytest.mark.parametrize("held", [0.0, 0.3])
@virtual
async def test_a_busy_lock_needs_no_remedy(network, held):
    async def app(cluster):
        async def queue():
            while True:
                async with locks.hold("ledger"):
                    await asyncio.sleep(held)

        async with rapid.locks(cluster) as locks:
            await asyncio.gather(*(queue() for _ in range(40)))

    network.link(latency=0.05)
    service, operator = await Service(network, 3).start(app), Operator(network)
    await asyncio.sleep(15)
    for _ in range(8):
        answers, findings = await operator.examine(service.addresses[0], stuck_after=3)
        assert max(lock["seconds"] for one in answers for lock in one.report["locks_awaited"]) > 3
        assert findings == []


@virtual
async def test_no_worker_names_the_sickness_when_all_members_are_sick(network):
    async def app(cluster):
        async with rapid.singleton(cluster, idle, name=""):
            await idle()

    member = await network.add(app=app, self_check=lambda: False)
    finding = await find(network, "no_worker", str(member.endpoint))
    assert "sick" in finding.remedy


@virtual
async def test_no_worker_and_work_fails(network):
    async def run(*_):
        if is_broken:
            raise KeyError("DATABASE_URL")
        await idle()

    async def app(cluster):
        async with rapid.singleton(
            cluster, run, name="", exclusive=True, where=lambda member: "role" in member.metadata
        ):
            await idle()

    is_broken = True
    service = await Service(network, 1).start(app)
    await find(network, "no_worker", *service.addresses)
    await service.add(worker := network.address(), metadata={"role": "worker"})
    finding = await find(network, "work_fails", worker)
    assert finding.suspects == [worker]
    is_broken = False
    await heals(network, finding, worker)


@virtual
async def test_sick(network):
    async def check():
        return is_well

    service, is_well = await Service(network, 2).start(None), False
    await service.add(sick := network.address(), self_check=check)
    finding = await find(network, "sick", service.addresses[0])
    assert finding.suspects == [sick]
    is_well = True
    await heals(network, finding, sick)


@virtual
async def test_health_check_differs(network):
    async def check(_):
        return True

    service = await Service(network, 2).start(None)
    await service.add(odd := network.address(), health_check=check)
    finding = await find(network, "health_check_differs", odd)
    await network.stop(odd)
    await service.add(odd)
    await heals(network, finding, odd)
