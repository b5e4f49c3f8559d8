"""Default arguments never found a second cluster that works beside the first."""

import asyncio
from contextlib import nullcontext

import pytest

import rapid
from rapid import blocking, discovery
from rapid._features.torchrun.options import Options
from rapid._tools.agent.agent_config import AgentConfig
from rapid.testing import virtual


async def idle(*_):
    await asyncio.Event().wait()


async def look_up():
    return ["127.0.0.1:7400"]


def start(network, address, **options):
    return asyncio.ensure_future(network.add(address, **{"bootstrap_expect": None, **options}))


@pytest.mark.parametrize("count", [2, 3, 4, 5])
@virtual
async def test_a_majority_of_a_fixed_list_founds_the_cluster(network, count):
    seeds = [network.address() for _ in range(count)]
    starts = [start(network, address, seeds=seeds * 2) for address in seeds[: count // 2]]
    await asyncio.sleep(15)
    assert not any(one.done() for one in starts)
    clusters = await asyncio.gather(*starts, start(network, seeds[-1], seeds=seeds))
    assert [cluster.view.size for cluster in clusters] == [count // 2 + 1] * len(clusters)


@pytest.mark.parametrize("expected", [None, 3])
@virtual
async def test_a_joiner_that_is_not_listed_waits_only_for_a_given_number(network, expected):
    seeds = [(await network.add()).endpoint, *(network.address() for _ in range(4))]
    joining = start(network, network.address(), seeds=seeds, bootstrap_expect=expected)
    await asyncio.sleep(15)
    assert joining.done() is (expected is None)
    joining.cancel()


CHANGING = [
    look_up,
    discovery.dns("shop", 7400),
    discovery.file("seeds"),
    discovery.command(["list"]),
]


@pytest.mark.parametrize("seeds", CHANGING)
@pytest.mark.parametrize("create", [rapid.Cluster, blocking.Cluster])
def test_a_list_that_can_change_needs_a_number_or_a_witness_with_its_wait(create, seeds):
    with pytest.raises(rapid.SettingsError, match="bootstrap_expect=2"):
        create("127.0.0.1:0", seeds=seeds)
    with pytest.raises(rapid.SettingsError, match="wait=160"):
        discovery.witness(seeds)
    create("127.0.0.1:0", seeds=discovery.witness(seeds, wait=160))
    for options in ({"bootstrap_expect": 2}, {"votes": False}, {"cluster_id": "ab" * 16}):
        create("127.0.0.1:0", seeds=seeds, **options)


@pytest.mark.parametrize(
    ("options", "flag"), [({}, "--bootstrap-expect 2"), ({"witness": True}, "--witness-wait 160")]
)
def test_the_agent_is_told_which_flag_to_give(options, flag):
    with pytest.raises(rapid.SettingsError, match=flag):
        AgentConfig(listen="127.0.0.1:0", seed_dns="shop:7400", **options).cluster()


def test_a_relative_directory_is_refused():
    with pytest.raises(rapid.SettingsError, match=r"absolute path, such as .*members"):
        discovery.directory("members")


async def keep_lease(cluster):
    with cluster.lease:
        pass


def entering(create):
    async def enter(cluster):
        async with create(cluster):
            pass

    return enter


WORK = {
    "shards": entering(lambda cluster: rapid.shards(cluster, 1, idle, name="a")),
    "singleton": entering(lambda cluster: rapid.singleton(cluster, idle, name="a", exclusive=True)),
    "schedule": entering(lambda cluster: rapid.schedule(cluster, idle, every=1, name="a")),
    "locks": entering(rapid.locks),
    "lease": keep_lease,
}


@pytest.mark.parametrize("work", WORK)
@pytest.mark.parametrize("seeds", ["none", "itself", "a balancer", "torchrun"])
@virtual
async def test_a_member_that_founds_at_each_start_refuses_exclusive_work(network, seeds, work):
    address, balancer = network.address(), network.address()
    network.balance(balancer, [address])
    options = {
        "none": {},
        "itself": {"seeds": [address]},
        "a balancer": {"seeds": [balancer]},
        "torchrun": Options("job", address, (1, 1), {}).member,
    }[seeds]

    async def main():
        async with rapid.Cluster(address, **options) as cluster:
            for _ in range(2):  # a refusal leaves nothing behind
                with pytest.raises(rapid.SettingsError, match=r"three seeds.*bootstrap_expect=1"):
                    await WORK[work](cluster)
            async with rapid.singleton(cluster, idle, name="a", exclusive=False):
                pass

    await network.spawn(address, main())


@pytest.mark.parametrize("remedy", ["bootstrap_expect", "state", "directory", "witness", "another seed"])
@virtual
async def test_any_remedy_allows_exclusive_work(network, remedy, tmp_path):
    address, other = network.address(), await network.add()
    options = {
        "bootstrap_expect": {"bootstrap_expect": 1},
        "state": {"state": tmp_path / "state"},
        "directory": {"seeds": discovery.directory(tmp_path)},
        "witness": {"seeds": discovery.witness(discovery.static([address]), wait=14)},
        "another seed": {"seeds": [other.endpoint]},
    }[remedy]

    async def main():
        async with rapid.Cluster(address, **options) as cluster:
            await WORK["shards"](cluster)

    await network.spawn(address, main())


@virtual
async def test_each_member_says_why_foreign_seeds_stop_its_work(network):
    seeds = [network.address() for _ in range(3)]
    old = await asyncio.gather(*(start(network, one, seeds=seeds) for one in (*seeds, network.address())))
    await network.stop(*old[:2])
    await asyncio.gather(*(start(network, one, seeds=seeds, cluster_name="new") for one in seeds[:2]))
    await network.until(lambda: all("finish the rollout" in (one.status.reason or "") for one in old[2:]))
    assert sum(entry.event == "foreign seeds stop the work" for entry in network.events) == 2


@pytest.mark.parametrize("own_seed", [False, True])
@pytest.mark.parametrize("worker", [{}, {"votes": False}, {"durable": True}])
@virtual
async def test_workers_of_a_lone_founder_do_not_work_beside_each_other(network, own_seed, worker):
    address, owners, refusals = network.address(), set(), []

    async def own(cluster):
        owners.add(cluster.endpoint)
        await idle()

    async def app(cluster):
        try:
            async with rapid.singleton(cluster, lambda *_: own(cluster), name="a"):
                await idle()
        except rapid.SettingsError as error:
            refusals.append(str(error))
            await idle()

    async def deploy(hosts):
        starts = [start(network, host, seeds=[address], app=app, **worker) for host in hosts]
        await asyncio.sleep(1)  # the workers are waiting when the founder starts
        founder = await start(network, address, seeds=[address] * own_seed)
        await asyncio.gather(*starts)
        await asyncio.sleep(30)
        return founder

    old, new = ([network.address() for _ in range(3)] for _ in range(2))
    await network.crash(await deploy(old))
    network.partition(old)
    await deploy(new)
    assert not owners
    assert [address in refusal for refusal in refusals] == [True] * 6


@pytest.mark.parametrize("remedy", ["bootstrap_expect", "cluster_id", "the founder's choice"])
@virtual
async def test_a_worker_of_a_lone_founder_has_remedies(network, remedy):
    chosen = {"bootstrap_expect": 1} if remedy == "the founder's choice" else {}
    founder = await start(network, network.address(), seeds=[], **chosen)
    await founder.update(metadata={"a": "1"})
    with nullcontext() if chosen else pytest.raises(rapid.SettingsError):
        await keep_lease(await start(network, network.address(), seeds=[founder.endpoint]))
    given = {"bootstrap_expect": 1, "cluster_id": founder.view.cluster_id}
    options = {remedy: given[remedy]} if remedy in given else {}
    worker = await start(network, network.address(), seeds=[founder.endpoint], **options)
    await worker.update(metadata=founder.me.metadata)
    await keep_lease(worker)
    assert worker.me.metadata == {"a": "1"}


@pytest.mark.parametrize(
    ("clients", "expected"), [("unlisted", None), ("listed", None), ("listed", 2), ("a partial list", 2)]
)
@virtual
async def test_clients_give_a_restarted_minority_no_exclusive_work(network, clients, expected):
    servers, others = ([network.address() for _ in range(count)] for count in (3, 4))
    options = {"seeds": servers + others[:2] * (clients == "listed"), "bootstrap_expect": expected}
    owners = set()

    async def app(cluster):
        async def own(*_):
            owners.add(cluster.view.cluster_id)
            await idle()

        async with rapid.singleton(cluster, own, name="a"):
            await idle()

    first, *_ = await asyncio.gather(*(start(network, one, app=app, **options) for one in servers))
    await network.until(lambda: owners)
    await network.crash(first)
    network.partition(servers[1:])
    if clients == "a partial list":
        options["seeds"] = lambda: servers[:1]
    late = [start(network, one, client=True, **options) for one in others]
    late.append(start(network, servers[0], app=app, **options))
    await asyncio.sleep(60)
    assert len(owners) == 1
    for one in late:
        one.cancel()
    await asyncio.gather(*late, return_exceptions=True)
