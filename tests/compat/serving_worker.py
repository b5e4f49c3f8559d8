"""``counting_worker.py`` with locks, messages and forwarded WebSockets.

The program calls the middleware as an ASGI server does: only the hop between members differs by release.
"""

import asyncio
import itertools
import os
import sys
from pathlib import Path

import rapid
from rapid.integrations.asgi import ShardMiddleware

# the package `tests` on the path is that of the library's release
sys.path.append(str(Path(__file__).parent))
from counting_worker import record, run

BLOCKS = 6
"""Each block of locks is served by one member. With so many, both versions serve some."""
ROOMS = (*range(9), 17)
"""Their names hash to all six shards, so every member owns a room."""
PAUSE = 0.2
"""Seconds between two steps of each loop."""
LARGE = 300_000
"""Bytes in a message that exceeds the window of a forwarded connection."""
LEASE = 5.0
"""Longer than the default, so that a busy machine takes no lock away."""
ME = os.getpid()


async def use_locks(cluster, ending):
    await asyncio.gather(*(use_block(cluster, ending, f"block-{number}") for number in range(BLOCKS)))


async def use_block(cluster, ending, block):
    """Keep one lock for life, try those that the others keep, and take turns with them at another."""

    async def hold(request, name, wait):
        item = f"{block}/{name}"
        try:
            async with request as held:
                if held is None:
                    record("refused", item=item)
                    return
                record("acquired", item=item, token=bytes(held.token).hex())
                try:
                    await wait()
                finally:
                    record("released", item=item)
        except rapid.RapidError as error:
            record("lock failed", item=item, text=repr(error))

    async def contend():
        for turn in itertools.count():
            if ending.is_set():
                return
            await hold(locks.hold("shared"), "shared", lambda: asyncio.sleep(PAUSE / 2))
            members = cluster.view.members
            if (other := members[turn % len(members)].endpoint) != cluster.endpoint:
                await hold(locks.try_hold(str(other)), other, lambda: asyncio.sleep(0))

    async with rapid.locks(cluster, block) as locks:
        mine = str(cluster.endpoint)
        await asyncio.gather(hold(locks.hold(mine), mine, ending.wait), contend())


async def use_messages(cluster, ending):
    """Publish ascending numbers, and call all listeners."""

    def handle(sender, payload):
        if payload.startswith(b"call"):
            return b"%d %s" % (ME, payload)
        pid, number = map(int, payload.split())
        record("heard", sender=pid, number=number)
        return None

    async with rapid.messages(cluster, "news", handle, missed=lambda: record("missed")) as peers:
        record("listening")
        for number in itertools.count():
            if ending.is_set():
                break
            record("published", number=number)
            peers.publish(b"%d %d" % (ME, number) + b" " * (LARGE if number % 20 == 0 else 0))
            request = b"call %d" % number
            for answer in (await peers.gather(request)).values():
                if isinstance(answer, bytes):
                    pid, _, echo = answer.partition(b" ")
                    record("gathered", listener=int(pid), is_intact=echo == request)
                elif isinstance(answer, rapid.HandlerError):  # the others come from a member that ends
                    record("gathered", listener=None, is_intact=False)
            await asyncio.sleep(PAUSE / 2)
        record("deaf")


async def use_websockets(cluster, ending):
    """Serve rooms that echo, and visit each room through this member's own server."""

    async def app(scope, receive, send):
        if scope["type"] == "lifespan":
            scope["state"]["rapid_cluster"] = cluster
            for _ in ("startup", "shutdown"):
                await send({"type": f"{(await receive())['type']}.complete"})
            return
        await receive()
        await send({"type": "websocket.accept"})
        await send({"type": "websocket.send", "text": f"{ME} {scope['state']['shard']}"})
        while (message := await receive())["type"] == "websocket.receive":
            await send(message | {"type": "websocket.send"})

    sharded = ShardMiddleware(app, name="http", key="/rooms/{room}", shards=6, even=True, redirect=False)
    lifespan = Connection(sharded, {"type": "lifespan", "state": (state := {})})
    assert (await lifespan.exchange({"type": "lifespan.startup"}))["type"].endswith("complete")
    await asyncio.gather(*(visit(sharded, state, room, ending) for room in ROOMS))
    assert (await lifespan.exchange({"type": "lifespan.shutdown"}))["type"].endswith("complete")
    await lifespan.task


class Connection:
    """One call of an ASGI application, from the server's side."""

    def __init__(self, app, scope):
        self._inbox, self._outbox = asyncio.Queue(), asyncio.Queue()
        self.task = asyncio.create_task(app(scope, self._inbox.get, self._outbox.put))
        self.task.add_done_callback(lambda _: self._outbox.put_nowait({"type": "returned"}))

    async def exchange(self, message=None):
        """Pass a message to the application, and return its next one."""
        if message:
            self._inbox.put_nowait(message)
        return await self._outbox.get()

    async def disconnect(self):
        self._inbox.put_nowait({"type": "websocket.disconnect", "code": 1000})
        await self.task


async def visit(app, state, room, ending):
    """Send text and bytes to a room, and reconnect whenever its shard moves."""
    scope = {"type": "websocket", "path": f"/rooms/{room}", "query_string": b"", "headers": []}
    scope["extensions"] = {"websocket.http.response": {}}
    while not ending.is_set():
        connection, owner = Connection(app, scope | {"state": dict(state)}), None
        answer = await connection.exchange({"type": "websocket.connect"})
        if answer["type"] == "websocket.accept":
            answer = await connection.exchange()
        if answer["type"] == "websocket.send":
            owner, shard = map(int, answer["text"].split())
            for number in itertools.takewhile(lambda _: not ending.is_set(), itertools.count()):
                data = os.urandom(LARGE if room == 0 else 100)
                field, sent = ("text", f"größer {number}") if number % 2 else ("bytes", data)
                answer = await connection.exchange({"type": "websocket.receive", field: sent})
                if answer["type"] != "websocket.send":
                    break
                record("echoed", room=room, owner=owner, shard=shard, is_intact=answer.get(field) == sent)
                await asyncio.sleep(PAUSE)
        if answer["type"] != "websocket.send":
            record("closed", room=room, owner=owner, code=answer.get("code", answer.get("status")))
        await connection.disconnect()


if __name__ == "__main__":
    run(use_locks, use_messages, use_websockets, settings=rapid.Settings(lease=LEASE))
