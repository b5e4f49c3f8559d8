"""With a directory nobody waits for a lease where file locks prove that nobody else works, and only there."""

import asyncio
import json
import os
import shutil
from contextlib import suppress
from pathlib import Path

import pytest

import rapid
from rapid import blocking
from rapid._member.seeding import directory, presence
from rapid._member.seeding.directory_proofs import DirectoryProofs
from rapid.testing import VirtualNetwork

pytestmark = pytest.mark.linux

AT_ONCE = 0.5
CLEAN_UP = 0.6
TWO = "two workers at once"


class Shop:
    """Members that share one piece of work, as a singleton or under a lock."""

    def __init__(self, network, path, kind):
        self.network, self.path, self.kind = network, path, kind
        self.options = {"seeds": rapid.discovery.directory(path), "cluster_name": "shop"}
        self.working = {}
        """The members that work, each with the time until which it may."""
        self.starts = []
        self.hands_on_deadlines = self.has_overlap = False

    async def add(self, **options):
        return await self.network.add(app=self.app, **self.options | options)

    async def app(self, cluster):
        if self.kind == "singleton":
            async with rapid.singleton(cluster, lambda _: self.work(cluster, cluster.lease), name=""):
                await asyncio.Future()
        async with rapid.locks(cluster) as locks:
            with suppress(rapid.StateError):
                while True:
                    with suppress(rapid.LeaseLost):
                        async with locks.hold("x") as held:
                            await self.work(cluster, held)

    async def work(self, cluster, lease):
        now = self.network.now
        self.has_overlap |= any(until > now for until in self.working.values())
        self.starts.append((now, cluster))
        try:
            while True:
                self.working[cluster] = float("inf")
                if self.hands_on_deadlines:
                    self.deadline = self.network.now + lease.remaining * bool(lease.expires_at)
                await asyncio.sleep(0.05)
        finally:
            await asyncio.sleep(CLEAN_UP)
            del self.working[cluster]

    async def kill(self, member):
        await self.network.crash(member)
        if member in self.working:
            self.working[member] = self.deadline if self.hands_on_deadlines else 0.0

    async def time_to_work(self, action):
        """Return the seconds from the beginning of an action until a member starts the work."""
        began, count = self.network.now, len(self.starts)
        await action
        await self.network.until(lambda: len(self.starts) > count, timeout=60)
        return self.starts[count][0] - began

    async def start(self, count):
        await self.time_to_work(self.add())
        for _ in range(count - 1):
            await self.add()
        await asyncio.sleep(5)
        return self.starts[-1][1]


def tell(story, path, kind="singleton", seed=0):
    async def main(network):
        await story(shop := Shop(network, path / "run" / "shop", kind))
        assert not shop.has_overlap, TWO

    VirtualNetwork(seed=seed).run(main)


KINDS = pytest.mark.parametrize("kind", ["singleton", "lock"])


@KINDS
def test_the_only_cluster_works_at_once_after_each_kind_of_end(tmp_path, kind):
    async def story(shop):
        assert await shop.time_to_work(shop.add()) < AT_ONCE
        await shop.kill(shop.starts[-1][1])
        assert await shop.time_to_work(shop.add()) < AT_ONCE
        await shop.network.spawn(member := shop.starts[-1][1], member.leave())
        assert await shop.time_to_work(shop.add()) < AT_ONCE
        assert shop.starts[-1][1].stats["embargoes_lifted"] == 1

    tell(story, tmp_path, kind)


@KINDS
@pytest.mark.parametrize("seed", range(3))
def test_the_next_owner_starts_at_once_after_a_kill(tmp_path, kind, seed):
    async def story(shop):
        owner = await shop.start(4)
        assert await shop.time_to_work(shop.kill(owner)) < AT_ONCE

    tell(story, tmp_path, kind, seed)


@pytest.mark.first_case
@pytest.mark.parametrize("seed", range(5))
def test_members_that_start_together_have_one_worker_at_once(tmp_path, seed):
    async def story(shop):
        await shop.time_to_work(asyncio.gather(*(shop.add() for _ in range(4))))
        first_view = next(one.time for one in shop.network.events if one.event == "joined")
        assert shop.starts[0][0] - first_view < AT_ONCE
        await asyncio.sleep(10)

    tell(story, tmp_path, seed=seed)


def test_a_joiner_founds_a_cluster_as_soon_as_the_one_that_it_has_asked_has_ended(tmp_path):
    async def story(shop):
        old = await shop.start(1)
        shop.network.suspend(await shop.network.add(votes=False, **shop.options))  # it delays the admission
        joining = asyncio.create_task(shop.add())
        await asyncio.sleep(1)
        await shop.kill(old)
        await asyncio.wait_for(joining, 4)

    tell(story, tmp_path)


def test_another_service_in_the_directory_delays_nobody(tmp_path):
    async def story(shop):
        await shop.network.add(**shop.options | {"cluster_name": "blog"})
        assert await shop.time_to_work(shop.add()) < AT_ONCE

    tell(story, tmp_path)


# Each story needs one rule. It ends with a worker, and fails when two work at once.


async def the_directory_is_emptied(shop):
    await shop.start(1)
    for file in shop.path.iterdir():
        file.unlink()
    await shop.add()


async def the_folder_above_is_deleted(shop):
    await shop.start(1)
    shutil.rmtree(shop.path.parent)
    await shop.add()


async def a_link_above_is_switched(shop):
    link = shop.path.parent
    for release in "12":
        link.with_name(release).mkdir()
    link.symlink_to("1")
    await shop.start(1)
    link.unlink()
    link.symlink_to("2")
    await shop.add()


async def the_owner_is_closed_and_replaced(shop):
    await (await shop.start(1)).close()
    await shop.time_to_work(shop.add())


async def the_owner_is_closed_among_others(shop):
    await shop.time_to_work((await shop.start(4)).close())


async def a_command_outlives_its_member(shop):
    shop.hands_on_deadlines = True
    await shop.time_to_work(shop.kill(await shop.start(4)))


async def a_command_outlives_the_only_member(shop):
    shop.hands_on_deadlines = True
    await shop.kill(await shop.start(1))
    await shop.time_to_work(shop.add())


async def members_have_joined_by_address(shop):
    inside = await shop.network.add(**shop.options)
    for _ in range(2):
        await shop.add(seeds=[inside.endpoint])
    await shop.network.until(lambda: shop.starts)
    await shop.kill(inside)
    await shop.add(listen=inside.endpoint)


async def the_owner_runs_an_older_release(shop):
    """It has a file of format 1, and no other lock."""
    with pytest.MonkeyPatch.context() as older:
        older.setattr(directory, "FORMAT", None)
        older.setattr(presence, "share_byte", lambda *_, locked: None)
        older.setattr(directory.Registration, "update", update_as_no_seed)
        await shop.start(1)
        older.undo()
        await shop.add()


def update_as_no_seed(self, node_ids, *, is_seed, update=directory.Registration.update):
    """Stand for any reason why a founder does not join a living member: it is no seed once it has founded."""
    update(self, node_ids, is_seed=is_seed)
    if len(node_ids) and getattr(self, "_heartbeat", None):
        self.state(seed=False)


def lock_only_the_directory(self):
    self._ranges[presence.open_folder(self._path)] = 0


def without(field):
    state = directory.Registration.state
    return lambda self, **fields: None if field in fields else state(self, **fields)


RULES = {
    "show": (the_directory_is_emptied, presence.Presence, "is_only", lambda *_: True),
    "show above": (the_folder_above_is_deleted, presence.Presence, "_open", lock_only_the_directory),
    "link": (a_link_above_is_switched, presence, "_has_link", lambda _: False),
    "close alone": (the_owner_is_closed_and_replaced, DirectoryProofs, "_create", lambda *_: False),
    "close": (the_owner_is_closed_among_others, directory.Registration, "state", without("outlives")),
    "outlive": (a_command_outlives_its_member, directory.Registration, "state", without("outlives")),
    "outlive alone": (a_command_outlives_the_only_member, DirectoryProofs, "_mark", lambda *_: None),
    "outsiders": (members_have_joined_by_address, directory.Registration, "knows", lambda *_: [True] * 9),
    "older": (the_owner_runs_an_older_release, directory.Registration, "are_all_shown", lambda _: True),
}


def tell_to_the_end(story, path, kind="singleton"):
    async def whole(shop):
        await story(shop)
        await asyncio.sleep(20)
        assert float("inf") in shop.working.values()

    tell(whole, path, kind)


@KINDS
@pytest.mark.parametrize("rule", RULES)
def test_the_rule_holds(tmp_path, rule, kind):
    tell_to_the_end(RULES[rule][0], tmp_path, kind)


@pytest.mark.first_case
@pytest.mark.parametrize("rule", RULES)
def test_a_bug_in_the_rule_is_found(tmp_path, rule, monkeypatch):
    story, *bug = RULES[rule]
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError, match=TWO):
        tell_to_the_end(story, tmp_path)


def test_without_such_locks_a_founder_waits(tmp_path, monkeypatch):
    def refuse(path):
        raise OSError("not on this system")

    async def story(shop):
        assert await shop.time_to_work(shop.add()) > 4

    monkeypatch.setattr(presence, "open_folder", refuse)
    tell(story, tmp_path)


@pytest.mark.parametrize(("version", "has_stopped"), [(1, False), (2, True)])
def test_the_file_of_each_format_is_read(tmp_path, version, has_stopped):
    text = (Path(__file__).parent / "directory_files" / f"format-{version}.member").read_text()
    first, second, *_ = map(json.loads, text.splitlines())
    (tmp_path / f"{0:020d}-0.member").write_text(text.replace(first["machine"], directory.find_machine()))
    registration = directory.Registration(tmp_path, "shop")
    [node_id] = map(rapid.NodeId.parse, second["node_ids"])
    assert registration.has_stopped_work(node_id) is has_stopped
    assert node_id in registration.ended
    assert registration.are_all_shown() is has_stopped


def test_a_member_leaves_no_descriptor_behind(tmp_path):
    with blocking.Cluster("127.0.0.1:0", seeds=rapid.discovery.directory(tmp_path)):
        pass
    links = [os.path.realpath(f"/proc/self/fd/{name}") for name in os.listdir("/proc/self/fd")]
    assert not [link for link in links if link.startswith(str(tmp_path)) or link == str(tmp_path.parent)]
