"""Members find each other through a directory, and go on when any of them end."""

import asyncio
import logging
import os
import shutil
from contextlib import AsyncExitStack

import pytest

import rapid
from rapid import discovery
from rapid._base.log import flush
from rapid._member.seeding import directory
from rapid._member.seeding.directory import Registration
from rapid.overlay.member import Endpoint, NodeId
from rapid.testing import virtual
from tests.support.waiting import until

ID = NodeId(bytes(range(16)))
AT = Endpoint("127.0.0.1", 1)


@pytest.fixture
async def start(tmp_path):
    async with AsyncExitStack() as stack:

        async def start(listen="127.0.0.1:0", **options):
            seeds = discovery.directory(tmp_path / "new" / "seeds")
            cluster = rapid.Cluster(listen, seeds=seeds, settings=rapid.Settings.local(), **options)
            stack.push_async_callback(cluster.close)
            await cluster.start()
            return cluster

        yield start


def agree(*clusters):
    return all(one.view.size == len(clusters) and one.status.is_ready for one in clusters) and (
        len({one.view.digest for one in clusters}) == 1
    )


async def test_members_that_start_together_become_one_cluster_each_time(start, tmp_path):
    for _ in range(3):
        clusters = await asyncio.gather(*(start() for _ in range(4)))
        await until(lambda clusters=clusters: agree(*clusters))
        await asyncio.gather(*(cluster.close() for cluster in clusters))
    assert len(list((tmp_path / "new" / "seeds").iterdir())) == 4


@pytest.mark.parametrize(("count", "ended"), [(2, [0]), (2, [1]), (4, [0, 2]), (3, [1, 2])])
async def test_the_rest_go_on_when_most_voters_have_ended(start, count, ended):
    clusters = [await start(cluster_name="shop") for _ in range(count)]
    await until(lambda: agree(*clusters))
    await asyncio.gather(*(clusters[index].close() for index in ended))
    rest = [cluster for index, cluster in enumerate(clusters) if index not in ended]
    await until(lambda: agree(*rest))
    rest.append(await start(cluster_name="shop"))
    await until(lambda: agree(*rest))


async def test_the_seeds_are_the_living_voters_of_one_name(start, tmp_path):
    first = await start(cluster_name="shop", advertise="auto")
    watcher = await start(cluster_name="shop", votes=False)
    other = await start(cluster_name="blog")
    await until(lambda: agree(first, watcher) and agree(other))
    assert await discovery.directory(tmp_path / "new" / "seeds")() == [first.endpoint, other.endpoint]


def registered(path, *node_ids):
    registration = Registration(path, "")
    registration.register(AT)
    registration.update(node_ids, is_seed=True)
    return registration


async def test_only_the_end_of_its_holder_frees_an_entry(tmp_path):
    member, reader = registered(tmp_path, ID), Registration(tmp_path, "")
    assert await reader() == [AT]
    shutil.rmtree(tmp_path)
    assert (await reader(), reader.ended) == ([AT], {})
    await member()  # it registers again
    assert await discovery.directory(tmp_path)() == [AT]
    member.close()
    assert (await reader(), list(reader.ended)) == ([], [ID])
    reader.close()


async def test_a_free_lock_proves_nothing_of_another_machine_or_a_strange_file(tmp_path):
    registered(tmp_path, ID).close()
    (file,) = tmp_path.iterdir()
    file.write_text(file.read_text().replace('"machine": "', '"machine": "other'))
    for name, content in {
        "7400.member": "127.0.0.1:7400",
        "a.member": '[1]\n{"node_ids": 3}\n\xff\n',
    }.items():
        (tmp_path / name).write_text(content)
    getattr(os, "mkfifo", os.mkdir)(tmp_path / "pipe.member")
    member = registered(tmp_path)
    assert (await member(), member.ended) == ([AT], {})
    assert (tmp_path / "a.member").exists()
    member.close()


async def test_a_member_with_a_state_file_is_waited_for(start, tmp_path):
    durable = await start(state=tmp_path / "state")
    await durable.close()
    reader = Registration(tmp_path / "new" / "seeds", "")
    assert (await reader(), reader.ended) == ([], {})


async def test_a_directory_that_cannot_be_made_is_named(start, tmp_path):
    (tmp_path / "new").touch()
    with pytest.raises(rapid.BindError, match="cannot register in the directory .*seeds"):
        await start()
    with pytest.raises(rapid.SettingsError):
        discovery.directory("")


async def test_only_a_voter_that_could_not_come_back_is_warned(start, caplog):
    caplog.set_level(logging.WARNING, "rapid")
    seed = await start()
    for votes in (False, True):
        async with rapid.Cluster("127.0.0.1:0", seeds=[seed.endpoint], votes=votes, settings=seed.settings):
            flush()
            assert ("a voter has a random port" in caplog.text) == votes


async def test_a_tilde_is_the_home(tmp_path, monkeypatch):
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(tmp_path))
    async with rapid.Cluster("127.0.0.1:0", seeds=discovery.directory("~/members")):
        pass
    assert [one.name for one in tmp_path.iterdir()] == ["members"]
    with pytest.raises(rapid.SettingsError, match="home directory"):
        discovery.directory("~nobody-of-this-name/members")


async def test_the_files_of_other_users_block_nobody(tmp_path, monkeypatch, caplog):
    umask = os.umask(0o077)
    try:
        other = registered(tmp_path)
    finally:
        os.umask(umask)
    (file,) = tmp_path.iterdir()
    assert file.stat().st_mode & 0o777 == 0o644

    def refuse(path, open_file=directory.WatchedFile):  # root could read a file of any mode
        if path == file:
            raise PermissionError
        return open_file(path)

    monkeypatch.setattr(directory, "WatchedFile", refuse)
    async with rapid.Cluster("127.0.0.1:0", seeds=discovery.directory(tmp_path)):
        flush()
    assert caplog.text.count(f"another user is ignored path={file}") == 1
    other.close()


async def test_a_seed_in_another_network_namespace_is_named_at_once(start, monkeypatch):
    monkeypatch.setattr(directory, "find_network", lambda: 1)
    await start(cluster_name="shop")
    monkeypatch.setattr(directory, "find_network", lambda: 2)
    with pytest.raises(rapid.BindError, match="another network namespace"):
        await start(cluster_name="shop")
    await start(cluster_name="blog")


@virtual
async def test_a_suspended_seed_does_not_keep_the_others_from_founding(network, tmp_path):
    def create():
        return rapid.Cluster(network.address(), seeds=discovery.directory(tmp_path), cluster_name="shop")

    workers = [create() for _ in range(3)]
    for cluster in (*workers, script := create()):
        await cluster.start()
        await asyncio.sleep(5)
    assert await discovery.directory(tmp_path)() == [one.endpoint for one in (*workers, script)]
    network.suspend(script)
    await network.until(lambda: agree(*workers))
    for worker in workers:
        await worker.leave()
    workers = [create() for _ in range(3)]
    await asyncio.gather(*(worker.start() for worker in workers))
    await network.until(lambda: agree(*workers))
    network.resume(script)
    await network.until(lambda: agree(*workers, script))
    for cluster in (*workers, script):
        await cluster.close()
