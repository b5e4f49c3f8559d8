"""RapidManager carries the events of python-socketio between servers."""

import asyncio

import pytest
import socketio

import rapid
from rapid.integrations.socketio import RapidManager
from rapid.testing import virtual


class Server:
    """A server with one client, whose packets are recorded."""

    async def start(self, **options):
        self.packets = []
        manager = RapidManager(missed=lambda: self.packets.append("missed"), **options)
        self.sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager)
        self.sio.eio.send_packet = self.record
        await self.sio._handle_eio_connect("client", {})
        self.sid = await manager.connect("client", "/")
        return self

    async def record(self, client, packet):
        self.packets.append(packet.data)


@virtual
async def test_events_rooms_and_acknowledgements_cross_servers(network):
    members = await network.start(3)
    a, b, c = [await network.spawn(member, Server().start(cluster=member)) for member in members]
    await a.sio.enter_room(b.sid, "room")
    for number in range(200):
        await a.sio.emit("n", number, to="room")
    await a.sio.emit("data", b"\0\xff")
    await network.until(lambda: len(b.packets) == 202 and len(c.packets) == 2)
    assert b.packets == [*(f'2["n",{number}]' for number in range(200)), *a.packets]
    assert a.packets == c.packets
    assert c.packets[-1] == b"\0\xff"

    answer = asyncio.create_task(a.sio.call("ask", to=b.sid))
    await network.until(lambda: b.packets[-1] == '21["ask"]')
    await b.sio._handle_eio_message("client", '31["yes"]')
    assert await answer == "yes"

    await network.crash(members[2])
    await network.until(lambda: a.packets[-1] == b.packets[-1] == "missed")


@virtual
async def test_a_script_joins_emits_and_leaves(network):
    (member,) = await network.start(1)
    server = await Server().start(cluster=member)
    script = RapidManager(listen=network.address(), seeds=[member.endpoint], votes=False, write_only=True)
    await script.emit("done", 1)
    await script.close()
    await asyncio.sleep(30)
    assert (server.packets, member.view.size) == (['2["done",1]'], 1)


def test_what_cannot_work_is_refused(tmp_path):
    with pytest.raises(rapid.SettingsError, match="use socketio.AsyncServer"):
        socketio.Server(client_manager=RapidManager(tmp_path))
    for arguments, reason in [
        ({}, "exactly one"),
        ({"directory": "redis://localhost"}, "no broker"),
        ({"directory": tmp_path, "redis_options": {}}, "redis_options: neither"),
        ({"directory": "members", "cluster": print}, "^cluster: .*directory"),
    ]:
        with pytest.raises(rapid.SettingsError, match=reason):
            RapidManager(**arguments)
