"""The oldest leader and rings with names survive a rollout, and differing options never give two owners."""

import asyncio
from dataclasses import replace
from functools import partial
from itertools import count, groupby
from random import Random

import pytest

import rapid
from rapid import Endpoint, HashRing, Member, NodeId, View
from rapid._features.work import assignment
from rapid.overlay.member import METADATA_LIMIT
from rapid.protocol.lease.offers import UNSTATED
from rapid.testing import VirtualNetwork, virtual

from .counters import forever

KEYS = range(200)


def by_name(view):
    return view.ring(identity="name")


def is_oldest(member):
    return member.view.leader(oldest=True) == member.me


class Ledger:
    """Records who runs each item, and every instant at which two members did."""

    def __init__(self):
        self.running, self.starts, self.overlaps = {}, [], []

    def singleton(self, **options):
        async def app(cluster):
            async with rapid.singleton(
                cluster, lambda token: self._run(cluster, "job"), **{"name": "", **options}
            ):
                await asyncio.Event().wait()

        return app

    def shards(self, ring):
        async def app(cluster):
            async with rapid.shards(
                cluster, 16, lambda shard, token: self._run(cluster, shard), name="", ring=ring
            ):
                await asyncio.Event().wait()

        return app

    async def _run(self, cluster, item):
        if item in self.running:
            self.overlaps.append(item)
        self.running[item] = cluster
        self.starts.append(cluster)
        try:
            await asyncio.Event().wait()
        finally:
            self.running.pop(item, None)


def roll_out(seed):
    """Replace three named replicas in a random order, each before or after its successor has started."""
    random, ledger, views = Random(seed), Ledger(), {}
    singleton = ledger.singleton(oldest=True)

    async def app(cluster):
        cluster.watch(batch=lambda change: views.setdefault(change.view.version, change.view))
        await singleton(cluster)

    def names_of_keys(view):
        return [by_name(view).owner(key).metadata["name"] for key in KEYS]

    async def main(network):
        def add(name):
            return network.add(app=app, metadata={"name": name}, announce_age=True)

        replicas = {name: await add(name) for name in "abc"}
        by_age = list(replicas.values())
        await network.until(lambda: ledger.running)
        before = names_of_keys(by_age[0].view)
        for name in random.sample("abc", 3):
            if surges := random.random() < 0.5:
                by_age.append(await add(name))
                assert names_of_keys(by_age[-1].view) == before
            await network.stop(replicas[name])
            if not surges:
                by_age.append(await add(name))
            await asyncio.sleep(random.choice([0, 0.5]))
        await network.until(lambda: ledger.running == {"job": by_age[3]})
        assert names_of_keys(by_age[-1].view) == before

        leader = None
        for _, view in sorted(views.items()):
            assert leader is None or leader not in view or view.leader(oldest=True).node_id == leader.node_id
            leader = view.leader(oldest=True)
        owners = [owner for owner, _ in groupby(ledger.starts)]
        assert (owners, ledger.overlaps) == (sorted(set(owners), key=by_age.index), [])

    VirtualNetwork(seed=seed).run(main)


@pytest.mark.parametrize("seeds", [range(1), pytest.param(range(1, 20), marks=pytest.mark.verify)], ids=str)
def test_in_a_rollout_the_oldest_leads_until_it_leaves_and_replicas_keep_their_keys(seeds):
    for seed in seeds:
        roll_out(seed)


@virtual
async def test_a_founder_leads_in_every_view_while_a_crowd_joins(network):
    seeds, leaders = [network.address() for _ in range(5)], set()
    founder = await network.add(seeds[0], seeds=[], announce_age=True)
    founder.watch(batch=lambda change: leaders.add(change.view.leader(oldest=True)))
    await asyncio.gather(*(network.add(address, seeds=seeds, announce_age=True) for address in seeds[1:]))
    await asyncio.sleep(2)
    assert leaders == {founder.me}


@pytest.mark.first_case
@pytest.mark.parametrize("way", ["eviction", "seat", "restart from a state file"])
@virtual
async def test_a_leader_that_returns_is_the_youngest(network, way):
    first, second, third = [await network.add(announce_age=True, durable=way != "eviction") for _ in range(3)]
    await asyncio.sleep(3)
    assert is_oldest(first)
    leaders = []
    third.watch(batch=lambda change: leaders.append(change.view.leader(oldest=True).endpoint))
    if way == "restart from a state file":
        await network.crash(first, silent=True)
        first = await network.restart(first)
    else:
        with network.isolate(first):
            await network.until(lambda: third.view.size == 2)
    await network.until(lambda: first.status.is_ready and first.view == third.view and is_oldest(second))
    await asyncio.sleep(3)
    assert [leader for leader, _ in groupby(leaders)] == [first.endpoint, second.endpoint]
    await network.crash(second)
    await network.until(lambda: is_oldest(third))
    await third.update(metadata={"role": "other"})
    assert is_oldest(third)
    assert third.view.leader(oldest=True, where=lambda one: "role" not in one.metadata) == first.me


@virtual
async def test_only_members_that_announce_their_age_lead_as_the_oldest(network):
    silent = await network.add()
    assert (silent.view.leader(oldest=True), silent.me.metadata) == (None, {})
    assert is_oldest(await network.add(announce_age=True))
    with pytest.raises(rapid.MetadataError):
        await network.add(announce_age=True, metadata={"a": "b" * (METADATA_LIMIT - 20)})


@virtual
async def test_a_plain_singleton_announces_the_age_by_itself(network):
    ledger = Ledger()
    members = [await network.add(app=ledger.singleton(exclusive=False, oldest=True))]
    await network.until(lambda: ledger.running)
    members += [await network.add(app=ledger.singleton(exclusive=False, oldest=True)) for _ in range(3)]
    await asyncio.sleep(1)
    await network.stop(members[0])
    await asyncio.sleep(1)
    assert ledger.starts == members[:2]
    assert is_oldest(members[1])


async def switch(network, ledger, before, after, items):
    """Replace three members by three with another option."""
    old = [await network.add(app=before, metadata={"name": name}) for name in "abc"]
    for name, member in zip("abc", reversed(old), strict=True):
        await network.add(app=after, metadata={"name": f"new {name}"})
        for _ in range(2):
            await asyncio.sleep(3)
            await network.until(lambda: ledger.overlaps or len(ledger.running) == items)
            if member in network.members:
                await network.stop(member)


def switch_option(kind, seed):
    ledger = Ledger()
    if kind == "singleton":
        apps = [ledger.singleton(name="b", oldest=oldest) for oldest in (True, False)]
    else:
        apps = [ledger.shards(ring) for ring in (View.ring, by_name)]
    items = 1 if kind == "singleton" else 16
    VirtualNetwork(seed=seed).run(lambda network: switch(network, ledger, *apps, items))
    return ledger.overlaps


# a singleton can overlap only if the seed's node ids give the two rules different leaders
SEEDS = {"singleton": range(4), "shards": [0]}


@pytest.mark.parametrize("kind", ["singleton", "shards"])
def test_members_that_differ_in_the_option_never_share_an_item(kind):
    assert not any(switch_option(kind, seed) for seed in SEEDS[kind])


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["singleton", "shards"])
def test_without_the_rule_in_the_offer_they_would(kind, monkeypatch):
    forgotten = property(lambda self: "", lambda self, rule: None)
    monkeypatch.setattr(assignment.Assignment, "rule", forgotten, raising=False)
    assert any(switch_option(kind, seed) for seed in SEEDS[kind])


class Relay:
    """Passes a count through all owners of each item, and records overlaps and lost state."""

    def __init__(self):
        self.owners, self.counts, self.problems = {}, {}, []

    def app(self, shards=None, **options):
        async def app(cluster):
            async def restore(item, state):
                if item in self.owners or int(state or 0) != self.counts.get(item, 0):
                    self.problems.append((item, state, self.owners.get(item)))
                self.owners[item], self.counts[item] = cluster, int(state or 0) + 1

            async def save(item):
                self.owners.pop(item, None)
                return b"%d" % self.counts[item]

            if shards:
                self.block = rapid.shards(
                    cluster, shards, forever, save=save, restore=restore, **{"name": "", **options}
                )
            else:
                functions = {"save": partial(save, 0), "restore": partial(restore, 0)}
                self.block = rapid.singleton(cluster, forever, name="job", **functions, **options)
            async with self.block:
                await forever()

        return app


def is_large(member):
    return int(member.metadata["size"]) > 3


def ring_with(**arguments):
    return lambda view: view.ring(**arguments)


DIFFERING = "members differ in role, where or ring, and each is judged by its own"
CHANGES = {
    "role is added": ({}, {"role": "new"}),
    "role changes": ({"role": "old"}, {"role": "new"}),
    "where changes": ({"where": lambda member: not is_large(member)}, {"where": is_large}),
    "ring's role": ({"shards": 16}, {"shards": 16, "ring": ring_with(role="new")}),
    "ring's where": ({"shards": 16}, {"shards": 16, "ring": ring_with(where=is_large)}),
    "ring's weight": ({"shards": 16}, {"shards": 16, "ring": ring_with(weight="size")}),
    "ring's zone": (
        {"shards": 16, "even": True},
        {"shards": 16, "even": True, "ring": ring_with(zone="rack")},
    ),
}
RULES = {
    "identity is added": ({"shards": 16}, {"shards": 16, "ring": ring_with(identity="size")}),
    "identity is dropped": ({"shards": 16, "ring": ring_with(identity="size")}, {"shards": 16}),
    "even is added": ({"shards": 16}, {"shards": 16, "even": True, "ring": ring_with(zone="rack")}),
    "oldest is added": ({}, {"oldest": True}),
    "oldest is dropped": ({"oldest": True}, {}),
}


@pytest.mark.first_case
@pytest.mark.parametrize("change", CHANGES | RULES)
@virtual(seeds=2)
async def test_a_rollout_of_other_arguments_has_one_owner_and_keeps_the_state(network, change):
    relay, (before, after) = Relay(), (CHANGES | RULES)[change]

    async def add(size, role, options):
        metadata = {"role": role, "size": str(size), "rack": str(size % 2)}
        return await network.add(app=relay.app(**options), metadata=metadata)

    old = [await add(size, "old", before) for size in (1, 2, 3)]
    await network.until(lambda: relay.owners)
    for size, member in enumerate(old, 4):
        await add(size, "new", after)
        await asyncio.sleep(5)
        assert len(relay.owners) == before.get("shards", 1)
        await network.stop(member)
    await network.until(lambda: len(relay.owners) == before.get("shards", 1))
    assert not relay.problems
    assert set(relay.owners.values()) <= set(network.members)
    assert (DIFFERING in [one.event for one in network.events]) == (change in CHANGES)


def only_workers(options):
    """Restrict a rule's arguments to the role ``worker``."""
    if "shards" not in options:
        return options | {"role": "worker"}
    ring = options.get("ring", View.ring)
    return options | {"ring": lambda view: ring(replace(view, members=view.ring(role="worker").members))}


@pytest.mark.first_case
@pytest.mark.parametrize(
    "change",
    [
        change if change == "oldest is added" else pytest.param(change, marks=pytest.mark.slow)
        for change in RULES
    ],
)
@pytest.mark.parametrize("order", [("worker", "web"), ("web", "worker")], ids="-".join)
@virtual
async def test_a_rollout_never_gives_the_work_to_a_group_without_an_eligible_member(network, change, order):
    relay, (before, after), sizes = Relay(), map(only_workers, RULES[change]), count(1)

    def add(role, options):
        return network.add(app=relay.app(**options), metadata={"role": role, "size": str(next(sizes))})

    old = {
        role: [await add(role, before) for _ in range(number)] for role, number in (("web", 3), ("worker", 2))
    }
    await network.until(lambda: relay.owners)
    for role in order:
        for member in old[role]:
            await add(role, after)
            await asyncio.sleep(3)
            assert len(relay.owners) == before.get("shards", 1)
            await network.stop(member)
            await asyncio.sleep(3)
            assert len(relay.owners) == before.get("shards", 1)
    assert not relay.problems


@pytest.mark.parametrize("change", ["oldest is added", "even is added"])
@virtual
async def test_a_member_of_the_smaller_group_gets_the_work_once_an_update_makes_it_eligible(network, change):
    relay, (before, after) = Relay(), map(only_workers, RULES[change])
    first, *_ = await network.start(3, app=relay.app(**before), metadata={"role": "web"})
    await first.update(metadata={"role": "worker"})
    newer = await network.add(app=relay.app(**after), metadata={"role": "web"})
    await network.until(lambda: relay.owners and newer.endpoint in newer.view.offers)
    await newer.update(metadata={"role": "worker"})
    await asyncio.sleep(3)
    await first.update(metadata={"role": "web"})
    await network.until(lambda: list(relay.owners.values()) == [newer] * before.get("shards", 1), timeout=5)
    assert not relay.problems


class Sticky(HashRing):
    def owner(self, key):
        return self.members[0]


@pytest.mark.parametrize(
    "other", [{"shards": 17}, {"shards": 16, "ring": lambda view: Sticky(view.members, identity="name")}]
)
@virtual
async def test_a_member_that_cannot_name_the_next_owners_does_not_keep_them_waiting(network, other):
    relay = Relay()
    first = await network.add(app=relay.app(**other), metadata={"name": "a"})
    await network.until(lambda: relay.owners)
    for _ in range(2):
        await network.add(app=relay.app(16))
    await network.until(lambda: len(relay.owners) == 16 and first not in relay.owners.values(), timeout=5)
    assert {(state, owner) for _, state, owner in relay.problems} == {(None, None)}
    assert "state was not handed off" in [one.event for one in network.events]


@virtual
async def test_members_that_differ_in_the_members_of_a_subclass_never_share_an_item(network):
    ledger = Ledger()
    old = await network.start(2, app=ledger.shards(lambda view: Sticky(view.members)))
    app = ledger.shards(lambda view: Sticky(view.ring(role="new").members))
    new = await network.add(app=app, metadata={"role": "new"})
    await network.until(lambda: DIFFERING in [one.event for one in network.events])
    for member in old:
        await network.stop(member)
    await network.until(lambda: list(ledger.running.values()) == [new] * 16)
    assert not ledger.overlaps


@virtual(seeds=2)
async def test_work_follows_updates_of_the_metadata_with_its_state(network):
    relay, ring = Relay(), ring_with(role="on")
    members = await network.start(3, app=relay.app(16, ring=ring), metadata={"role": "on"})
    for updates in ([{"role": "off"}], [{"role": "on", "weight": "5"}, {"role": "off"}, {"role": "off"}]):
        await network.until(lambda: len(relay.owners) == 16)
        await asyncio.gather(*(one.update(metadata=new) for one, new in zip(members, updates, strict=False)))
        await asyncio.sleep(5)
        owners = {shard: owner.me for shard, owner in relay.owners.items()}
        assert owners == {shard: ring(members[0].view).owner(shard) for shard in range(16)}
    assert not relay.problems
    assert DIFFERING not in [one.event for one in network.events]


@pytest.mark.first_case
@virtual(seeds=5)
async def test_a_member_cut_off_before_it_corrects_its_share_is_no_rollout(network):
    relay = Relay()
    app = relay.app(16, ring=ring_with(weight="size"))
    first, *_, last = await network.start(4, app=app, metadata={"size": "1"})
    await network.until(lambda: len(set(relay.owners.values())) == 4)
    await last.update(metadata={"size": "2"})
    network.partition(last)
    await network.until(lambda: first.view.member(last.me.endpoint).metadata["size"] == "2")
    assert first.view.offers[last.me.endpoint][0].weight == 1
    await network.until(lambda: len(first.view.members) == 3)
    await asyncio.sleep(60)  # the member that is cut off keeps its last view
    assert DIFFERING not in [one.event for one in network.events]


@virtual
async def test_a_difference_that_only_a_member_without_work_sees_is_reported(network):
    relay = Relay()
    await network.add(app=relay.app(role="old"), metadata={"role": "old"})
    await network.until(lambda: relay.owners)
    # it excludes itself, as the owner's arguments do, so the owner sees no difference
    standby = await network.add(app=relay.app(role="new"), metadata={"role": "spare"})
    await network.until(lambda: DIFFERING in [one.event for one in network.events], timeout=30)
    assert standby not in relay.owners.values()


@virtual
async def test_beside_an_offer_without_a_share_all_follow_their_arguments(network):
    """The member that states no weight does so, and would otherwise disagree with the others."""
    members = await network.start(2, app=Ledger().singleton(name="job"))
    await network.until(lambda: len(members[0].view.offers) == 2)
    view, (first, second) = members[0].view, members[0].view.endpoints
    block = rapid.singleton(members[0], forever, name="job", where=lambda one: one.endpoint == second)

    def find_owner(**weights):
        offers = {at: (view.offers[at][0]._replace(weight=weights[name]),) for name, at in names.items()}
        return block._assignment.table(replace(view, offers=offers))["job"]

    names = {"first": first, "second": second}
    assert find_owner(first=1.0, second=0.0) == first
    assert find_owner(first=1.0, second=UNSTATED) == second


@virtual
async def test_one_member_cannot_announce_two_shares_for_one_name(network):
    member = await network.add(metadata={"role": "web"})
    async with rapid.singleton(member, forever, name="", role="web"):
        with pytest.raises(rapid.StateError, match="own name"):
            await rapid.singleton(member, forever, name="", role="database").__aenter__()


@virtual
async def test_a_member_that_has_fallen_sick_can_enter_a_second_context_with_equal_arguments(network):
    healthy = [True]
    member = await network.add(metadata={"role": "web"}, self_check=lambda: healthy[0])

    async def use():
        async with rapid.singleton(member, forever, name="", role="web"):
            await asyncio.sleep(5)
            healthy[0] = False
            await member.wait_for(predicate=lambda view: view.members[0].sick)
            async with rapid.singleton(member, forever, name="", role="web"):
                pass

    await network.spawn(member, use())


@virtual
async def test_a_ring_that_changes_its_identity_ends_the_context(network):
    [member] = await network.start(1)

    def ring(view):
        return view.ring(identity="name" if view.version > 1 else None)

    with pytest.raises(rapid.SettingsError, match="identity"):
        async with rapid.shards(member, 1, lambda *_: asyncio.Event().wait(), name="", ring=ring):
            await asyncio.sleep(10)


def member(port, **metadata):
    return Member(Endpoint("host", port), NodeId(bytes([port]) * 16), metadata)


def owners(ring):
    return [ring.owner(key).endpoint.port for key in KEYS]


def test_a_member_without_a_name_draws_by_its_endpoint():
    members = [member(1), member(2, name=""), member(3, other="a")]
    assert owners(HashRing(members, identity="name")) == owners(HashRing(members))


def test_of_members_with_one_name_only_one_is_in_the_ring():
    other, low, high = member(1, name="a"), member(2, name="b"), member(3, name="b")
    aged = member(3, name="b", **{"rapid.joined": "7:03030303"})
    drained = member(2, name="b", weight="0")
    for members, holder in (
        ([low, high], low),
        ([high, low], low),
        ([low, aged], aged),
        ([drained, high], high),
    ):
        assert HashRing([other, *members], identity="name").members == (other, holder)


def test_a_shard_follows_its_name_to_a_new_address_in_one_view():
    view = View("ab" * 16, 1, "", (member(1, name="a"),), follows_offers=True)
    choose = assignment.ByRing(by_name, even=False)
    choose.fix_identity(view)
    assert choose(view, [0]) == {0: Endpoint("host", 1)}
    assert choose(replace(view, members=(member(2, name="a"),)), [0]) == {0: Endpoint("host", 2)}
