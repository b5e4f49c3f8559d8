"""RapidChannelLayer carries the messages of Django Channels between processes."""

import asyncio

import pytest
from asgiref.sync import async_to_sync
from channels.exceptions import ChannelFull

import rapid
from rapid.integrations.channel_queues import GAP, Queues
from rapid.integrations.channels import MISSED, RapidChannelLayer
from rapid.testing import virtual
from tests.support.processes import run_python

SCRIPT = """
import sys, rapid
from asgiref.sync import async_to_sync
from rapid.integrations.channels import RapidChannelLayer
layer = RapidChannelLayer(sys.argv[1], settings=rapid.Settings.local(), votes=False)
async_to_sync(layer.group_send)("room", {"type": "from.script"})
"""


@pytest.fixture
def layer(tmp_path):
    made = []

    def create(**options):
        made.append(RapidChannelLayer(tmp_path, settings=rapid.Settings.local(), **options))
        return made[-1]

    yield create
    for one in made:
        async_to_sync(one.close)()


@pytest.mark.slow
async def test_groups_and_channels_work_across_layers_in_order(layer):
    a, b = layer(), layer()
    here, there = await a.new_channel(), await b.new_channel()
    for channel in (here, there):
        await a.group_add("room", channel)
    sent = [{"type": "say", "n": number, "data": b"\xff", "by": {1: None}} for number in range(300)]
    for message in sent:
        await (a.group_send("room", message) if message["n"] % 2 else a.send(there, message))
    await a.group_discard("room", there)
    await a.group_send("room", {"type": "without"})
    await a.send(there, {"type": "last"})
    assert [await b.receive(there) for _ in range(301)] == [*sent, {"type": "last"}]
    assert [await a.receive(here) for _ in range(151)] == [*sent[1::2], {"type": "without"}]

    with pytest.raises(NotImplementedError, match="another process"):
        await a.receive(there)
    for refused in (a.send("thumbnails", {}), a.receive("thumbnails"), a.group_add("room", "thumbnails")):
        with pytest.raises(NotImplementedError, match="named channel"):
            await refused


def test_a_script_delivers_before_it_exits(layer, tmp_path):
    server = layer()
    channel = async_to_sync(server.new_channel)()
    async_to_sync(server.group_add)("room", channel)
    done = run_python("-W", "error", "-c", SCRIPT, tmp_path, text=False)
    assert done.stderr == b""
    assert async_to_sync(server.receive)(channel) == {"type": "from.script"}


async def test_losses_are_announced_to_those_who_ask(layer, tmp_path):
    a = layer(capacity=2)
    channel = await a.new_channel()
    await a.group_add(MISSED, channel)
    await a.send(channel, {"n": 0})
    await a.send(channel, {"n": 1})
    with pytest.raises(ChannelFull):
        await a.send(channel, {"n": 2})
    assert [await a.receive(channel) for _ in range(3)] == [{"n": 0}, {"n": 1}, {"type": MISSED}]

    other = rapid.Cluster("127.0.0.1:0", seeds=rapid.discovery.directory(tmp_path), votes=False)
    await other.start()
    await other.close()
    assert await a.receive(channel) == {"type": MISSED}


@virtual
async def test_unread_messages_expire_and_only_unread_channels_leave_their_groups(network):
    reasons = []
    queues = Queues(lambda name: 10, 60, 100, MISSED, reasons.append)
    for name in ("waits", "slow", "dead"):
        queues.add("room", name)
    queues.add(MISSED, "slow")
    queues.put("slow", b"old")
    waiting = asyncio.create_task(queues.get("waits"))
    await asyncio.sleep(70)
    assert (await queues.get("slow"), reasons) == (GAP, ["a message has expired"])
    await asyncio.sleep(70)
    queues.put_group("room", b"new")
    assert [await waiting, await queues.get("slow")] == [b"new", b"new"]
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(queues.get("dead"), 1)
