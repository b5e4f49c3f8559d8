"""A process that only sends is as harmless as the client of a broker."""

import asyncio
import json
import shutil
from contextlib import AsyncExitStack

import pytest
from asgiref.sync import async_to_sync

import rapid
from rapid.integrations.channels import MISSED, RapidChannelLayer
from rapid.integrations.socketio import RapidManager
from rapid.integrations.topic_member import TopicMember
from rapid.testing import VirtualNetwork, virtual
from tests.support.markers import SLOW
from tests.support.processes import run_python


class Site:
    """Workers that record their events and share a lock, and senders, each in a virtual process."""

    def __init__(self, network, path):
        self.network, self.path, self.stack = network, path, AsyncExitStack()

    async def __aenter__(self):
        return self

    async def __aexit__(self, *exception):
        await self.stack.aclose()

    async def add_worker(self):
        address, events = self.network.address(), []
        cluster = rapid.Cluster(address, seeds=rapid.discovery.directory(self.path))
        self.stack.push_async_callback(cluster.close)

        async def enter():
            await cluster.start()
            await rapid.messages(
                cluster,
                "socketio:socketio",
                lambda _, payload: events.append(json.loads(payload)["event"]),
                missed=lambda: events.append("missed"),
            ).__aenter__()

        await self.network.spawn(address, enter())
        return cluster, events

    def add_sender(self):
        """Return the sender's address, and a function that emits there."""
        address = self.network.address()
        manager = RapidManager(self.path, listen=address, write_only=True)
        return address, lambda event: self.network.spawn(address, manager.emit(event, None))


@virtual
async def test_senders_that_crash_after_an_emit_disturb_nobody(network, tmp_path):
    async with Site(network, tmp_path) as site:
        worker, events = await site.add_worker()
        cluster_id, senders = worker.view.cluster_id, [site.add_sender() for _ in range(3)]
        for _, emit in senders:
            await emit("first")
        for name in map(str, range(20)):
            assert worker.view.leader(name=name) == worker.view.ring().owner(name) == worker.me
        version = worker.view.version
        for address, emit in senders:
            await emit("last")
            assert worker.view.version == version
            await network.crash(address)
            version = (await worker.wait_for(predicate=lambda view, gone=address: gone not in view)).version
        await asyncio.sleep(30)
        assert events == ["first"] * 3 + ["last"] * 3
        assert (worker.view.cluster_id, worker.view.size) == (cluster_id, 1)


@virtual
async def test_a_suspended_sender_causes_no_missed_and_goes_on(network, tmp_path):
    async with Site(network, tmp_path) as site:
        (worker, events), (address, emit), (_, other) = (
            await site.add_worker(),
            site.add_sender(),
            site.add_sender(),
        )
        await emit("before")
        await other("other")
        network.suspend(address)
        began = network.now
        await other("meanwhile")
        assert network.now - began < 0.1
        await asyncio.sleep(40)
        assert worker.view.size == 2
        resumed = emit("after")  # before it can know of its eviction
        network.resume(address)
        await resumed
        await network.crash(address)
        await asyncio.sleep(10)
        assert events == ["before", "other", "meanwhile", "after"]


@pytest.mark.parametrize("workers", [1, 2])
@virtual
async def test_a_suspended_sender_does_not_delay_the_end_of_a_workers_block(network, tmp_path, workers):
    async with Site(network, tmp_path) as site:
        worker, *_ = [(await site.add_worker())[0] for _ in range(workers)]
        address = network.address()
        manager = RapidManager(tmp_path, listen=address, channel="other", write_only=True)
        async with rapid.messages(worker, "socketio:other", lambda *_: None):
            await network.spawn(address, manager.emit("event", None))
            network.suspend(address)
            began = network.now
        assert network.now - began < 0.1


async def lose_a_message(network, path):
    async with Site(network, path) as site:
        (_, heard), (deaf, lacking), _ = [await site.add_worker() for _ in range(3)]
        address, emit = site.add_sender()
        await emit("first")
        network.block(deaf, 12)
        times = [network.now]
        for event in ("second", "third"):
            await emit(event)
            times.append(network.now)
        await network.crash(address)
        assert 2 <= times[1] - times[0] <= 5
        assert times[2] - times[1] < 0.1
        await asyncio.sleep(20)
        assert heard[:3] == ["first", "second", "third"]
        assert "third" not in lacking
        assert lacking[-1] == "missed", "a silent loss"


@virtual
async def test_a_silent_listener_delays_one_emit_and_learns_of_its_loss(network, tmp_path, caplog):
    await lose_a_message(network, tmp_path)
    assert "a message was not confirmed in time" in caplog.text


def test_a_sender_that_gives_up_in_silence_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr(TopicMember, "_announce", lambda *_: asyncio.sleep(0))
    with pytest.raises(AssertionError, match="a silent loss"):
        VirtualNetwork(seed=0).run(lambda network: lose_a_message(network, tmp_path))


@pytest.mark.slow
@pytest.mark.parametrize("is_suspended", [False, True])
@pytest.mark.parametrize("how", ["leave", "crash", "crash with a survivor"])
@virtual
async def test_senders_neither_keep_a_cluster_alive_nor_hinder_the_next(network, tmp_path, how, is_suspended):
    async with Site(network, tmp_path) as site:
        old, _ = await site.add_worker()
        survivor = await site.add_worker() if "survivor" in how else None
        senders = [site.add_sender() for _ in range(3)]
        for _, emit in senders:
            await emit("old")
        if is_suspended:
            network.suspend(senders[0][0])
        await (old.leave() if how == "leave" else network.crash(old))
        await asyncio.sleep(network.random.choice([0, 0.1, 3]))
        began = network.now
        new, events = survivor or await site.add_worker()
        await network.until(lambda: new.status.is_ready and old.endpoint not in new.view)
        assert network.now - began < 5
        await asyncio.sleep(0.01)
        events.clear()
        cluster_id = new.view.cluster_id

        async def hold():
            async with rapid.locks(new) as locks, locks.hold("lock", timeout=8):
                network.resume(senders[0][0])
                await asyncio.sleep(1)
                for _, emit in senders:
                    await emit("new")
                await asyncio.sleep(30)

        await network.spawn(new, hold())
        assert (events, new.view.cluster_id) == (["new"] * 3, cluster_id)
        assert [member.endpoint for member in new.view.members if member.votes] == [new.endpoint]


@pytest.mark.parametrize("workers", [1, pytest.param(3, marks=SLOW)])
@pytest.mark.parametrize("cause", ["emptied", pytest.param("suspended", marks=SLOW)])
@virtual
async def test_a_message_to_a_second_cluster_is_announced_at_the_merge(network, tmp_path, cause, workers):
    async with Site(network, tmp_path / "members") as site:
        hidden = [await site.add_worker() for _ in range(workers)]
        await asyncio.sleep(5)
        if cause == "emptied":
            shutil.rmtree(site.path)
        else:
            for worker, _ in hidden:
                network.suspend(worker)
            await asyncio.sleep(8)
        founder, heard = await site.add_worker()
        address, emit = site.add_sender()
        await emit("lost")
        await network.crash(address)
        assert heard == ["lost"]
        assert founder.view.cluster_id != hidden[0][0].view.cluster_id
        if cause == "suspended":
            for worker, _ in hidden:
                network.resume(worker)
        await network.until(lambda: all(founder.me in worker.view for worker, _ in hidden), timeout=30)
        await network.until(lambda: all("missed" in events for _, events in hidden), timeout=1)

        for _, events in hidden:
            events.clear()
        _, later = await site.add_worker()
        await asyncio.sleep(20)  # polls and later members do not repeat it
        assert [later, *(events for _, events in hidden)] == [[]] * (workers + 1)


@virtual
async def test_a_sender_without_workers_says_so_and_creates_nothing(network, tmp_path, caplog):
    async with Site(network, tmp_path / "absent") as site:
        _, emit = site.add_sender()
        await emit("lost")
        assert f"no worker listens in {site.path}" in caplog.text
        assert not site.path.exists()
        _, events = await site.add_worker()
        await emit("found")
        assert events == ["found"]


@virtual
async def test_a_process_votes_from_its_first_channel_on(network, tmp_path):
    def member(address):
        return lambda: rapid.Cluster(
            address, seeds=rapid.discovery.directory(tmp_path), metadata={"role": "web"}
        )

    first, second = (RapidChannelLayer(cluster=member(network.address())) for _ in range(2))
    await first.group_add("room", channel := await first.new_channel())
    await first.group_add(MISSED, channel)
    cluster = first._topic._here()[0].peers._cluster
    await second.group_send("room", {"n": 0})
    assert [(one.votes, "role" in one.metadata) for one in cluster.view.members].count((False, False)) == 1
    _, own, _ = await asyncio.gather(
        *(second.group_send("room", {"n": 1}), second.new_channel()), second.send(channel, {"n": 2})
    )
    await first.send(own, {"n": 3})
    assert [await first.receive(channel) for _ in range(3)] + [await second.receive(own)] == [
        {"n": n} for n in range(4)
    ]
    assert [one.votes for one in cluster.view.members] == [True, True]
    for layer in (second, first):
        await layer.close()


FORKS = """
import os, sys, rapid
from concurrent.futures import ThreadPoolExecutor
from asgiref.sync import async_to_sync
from rapid.integrations.channels import RapidChannelLayer

layer = RapidChannelLayer(sys.argv[1], settings=rapid.Settings.local(probe_interval=1.0, probe_timeout=1.0))
send = lambda number: async_to_sync(layer.group_send)("room", {"n": number})
for number in (0, 2):  # a child of a parent that has not sent, and of one that has
    if (child := os.fork()) == 0:
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(send, [number] * 4))
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
    send(number + 1)
os._exit(0)
"""


@pytest.mark.slow
def test_forked_jobs_send_from_threads_and_exit_at_once(tmp_path):
    layer = RapidChannelLayer(tmp_path, settings=rapid.Settings.local(probe_interval=1.0, probe_timeout=1.0))

    async def listen():
        await layer.group_add("room", channel := await layer.new_channel())
        await layer.group_add(MISSED, channel)
        await asyncio.to_thread(run_python, "-c", FORKS, tmp_path)
        await layer._topic._here()[0].peers._cluster.wait_for(predicate=lambda view: view.size == 1)
        await layer.group_send("room", {"n": 4})
        return [(await layer.receive(channel)).get("n") for _ in range(11)]

    try:
        assert async_to_sync(listen)() == [0, 0, 0, 0, 1, 2, 2, 2, 2, 3, 4]
    finally:
        async_to_sync(layer.close)()


def test_wrong_arguments_are_refused_and_durations_are_taken(tmp_path):
    async def member(): ...

    for adapter, options in [
        (RapidManager, {"write_only": "false"}),
        (RapidManager, {"channel": "chat\n"}),
        (RapidChannelLayer, {"prefix": "x" * 250}),
        (RapidChannelLayer, {"channel_capacity": {"*": "100"}}),
        (RapidChannelLayer, {"channel_capacity": ["*"]}),
        (RapidChannelLayer, {"expiry": "0s"}),
    ]:
        with pytest.raises(rapid.SettingsError, match=f"^{next(iter(options))}"):
            adapter(tmp_path, **options)
    with pytest.raises(rapid.SettingsError, match="plain function"):
        RapidManager(cluster=member)
    assert RapidChannelLayer(tmp_path, expiry="5m").expiry == 300


@pytest.mark.parametrize("write_only", [False, pytest.param(True, marks=SLOW)])
@pytest.mark.parametrize("end", ["close", "crash"])
@virtual
async def test_unconfirmed_events_take_no_time_and_none_is_lost_in_silence(
    network, tmp_path, write_only, end
):
    network.link(latency=0.005)
    async with Site(network, tmp_path) as site:
        (_, events), _ = await site.add_worker(), await site.add_worker()
        address, sent = network.address(), list(map(str, range(300)))
        manager = RapidManager(tmp_path, listen=address, write_only=write_only, confirm=False)

        async def emit_all():
            for event in sent:
                await manager.emit(event, None)

        await network.spawn(address, manager.start())
        await asyncio.sleep(1)
        if end == "crash":
            network.isolate(address)
        began = network.now
        await network.spawn(address, emit_all())
        assert network.now - began < 0.005
        await (network.crash(address) if end == "crash" else network.spawn(address, manager.close()))
        await asyncio.sleep(30)
        assert (set(events) == {"missed"}) if end == "crash" else (events == sent)


@pytest.mark.slow
async def test_a_script_that_does_not_confirm_sends_all_before_its_exit(tmp_path):
    script = (
        "import sys\n"
        "from asgiref.sync import async_to_sync\n"
        "from rapid.integrations.channels import RapidChannelLayer\n"
        "layer = RapidChannelLayer(sys.argv[1], confirm=False)\n"
        "for number in range(50):\n"
        "    async_to_sync(layer.group_send)('all', {'type': 'note', 'number': number})"
    )
    worker = RapidChannelLayer(tmp_path)
    try:
        await worker.group_add("all", channel := await worker.new_channel())
        await asyncio.to_thread(run_python, "-c", script, str(tmp_path))
        async with asyncio.timeout(30):
            assert [(await worker.receive(channel))["number"] for _ in range(50)] == list(range(50))
    finally:
        await worker.close()
