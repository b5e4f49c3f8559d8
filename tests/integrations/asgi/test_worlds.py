"""Forwarded WebSockets under random faults: whole and in order until they are closed, and never left hanging.

``pytest --rapid-seeds 500 tests/integrations/asgi/test_worlds.py`` tries more.
"""

import asyncio
import itertools

import pytest

from rapid import RapidError
from rapid.integrations.asgi import ShardMiddleware
from rapid.testing import virtual
from tests.support.markers import SLOW

FAULTY, CALM = 30.0, 40.0


class World:
    def __init__(self, network):
        self.network = network
        self.echoed = {}
        """When each member's clients last got an answer, by room."""
        self.handlers = {}
        self.clients = {}
        self.tokens = {}
        self.numbers = itertools.count()

    async def echo(self, scope, receive, send):
        """The application, which checks that it gets every message and is the room's newest owner."""
        cluster, connection = scope["state"]["rapid_cluster"], int(scope["query_string"])
        self.handlers[connection] = cluster
        try:
            await receive()
            await send({"type": "websocket.accept"})
            for number in itertools.count():
                if (message := await receive())["type"] == "websocket.disconnect":
                    return
                token, shard = scope["state"]["fencing_token"], scope["state"]["shard"]
                if int(message["bytes"]) != number or token < self.tokens.get(shard, token):
                    self.problem = f"connection {connection}: a gap, or an earlier owner"
                self.tokens[shard] = token
                await send({"type": "websocket.send", "bytes": message["bytes"]})
        finally:
            del self.handlers[connection]

    problem = None

    async def application(self, scope, receive, send):
        if scope["type"] != "lifespan":
            await self.echo(scope, receive, send)
            return
        for stage in ("startup", "shutdown"):
            await receive()
            await send({"type": f"lifespan.{stage}.complete"})

    async def serve(self, cluster):
        app, state = (
            ShardMiddleware(self.application, name="http", key="/{room}", shards=4),
            {"rapid_cluster": cluster},
        )
        orders, answers = asyncio.Queue(), asyncio.Queue()
        orders.put_nowait({"type": "lifespan.startup"})
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(app({"type": "lifespan", "state": state}, orders.get, answers.put))
            assert (await answers.get())["type"] == "lifespan.startup.complete"
            for room in "abc":
                tasks.create_task(self.keep_talking(app, state, room))

    async def keep_talking(self, app, state, room):
        while True:
            connection = next(self.numbers)
            scope = {"type": "websocket", "path": f"/{room}", "headers": [], "state": dict(state)}
            up, down = asyncio.Queue(), asyncio.Queue()
            up.put_nowait({"type": "websocket.connect"})
            self.clients[connection] = state["rapid_cluster"]
            served = asyncio.create_task(app({**scope, "query_string": b"%d" % connection}, up.get, down.put))
            await self.talk(up, down, (state["rapid_cluster"], room))
            up.put_nowait({"type": "websocket.disconnect", "code": 1000})
            await served
            del self.clients[connection]
            await asyncio.sleep(0.5)

    async def talk(self, up, down, who):
        random, numbers = self.network.random, itertools.count()
        if (await down.get())["type"] != "websocket.accept":
            return
        for _ in range(random.randint(1, 30)):
            burst = [b"%d" % next(numbers) + b" " * random.choice([0, 0, 100_000]) for _ in range(4)]
            for data in burst:
                up.put_nowait({"type": "websocket.receive", "bytes": data})
            for data in burst:
                if (message := await down.get())["type"] == "websocket.close":
                    assert message["code"] == 1012
                    return
                assert message["bytes"] == data
            self.echoed[who] = self.network.now
            await asyncio.sleep(random.uniform(0, 4))


@pytest.mark.slow
@virtual(seeds=2)
async def test_a_forwarded_websocket_is_whole_until_it_is_closed(network):
    world = World(network)
    network.link(latency=(0.001, network.random.choice([0.002, 0.05])))
    await network.start(4, app=world.serve)
    await asyncio.sleep(6)
    await network.inject_faults(FAULTY)
    before = next(world.numbers)
    await asyncio.sleep(CALM)
    assert world.problem is None
    for member, room in itertools.product(network.members, "abc"):
        assert world.echoed[member, room] > network.now - 10, "a client hangs"
    for connection, owner in world.handlers.items():
        if connection < before and owner in network.members:
            assert world.clients.get(connection) in network.members, "a handler has outlived its client"


@pytest.mark.parametrize("durable", [False, pytest.param(True, marks=SLOW)])
@virtual(seeds=3)
async def test_silent_clients_are_closed_when_the_owner_has_evicted_their_server_meanwhile(network, durable):
    world, closed = World(network), []

    async def listen(up, down, who):
        if (await down.get())["type"] == "websocket.accept":
            world.echoed[who] = network.now
            closed.append((who, (await down.get())["code"]))

    world.talk = listen
    victim, other, *_ = await network.start(4, app=world.serve, durable=durable)
    await network.until(lambda: len(world.echoed) == 12, 30)
    network.partition(victim)
    await network.until(lambda: victim.endpoint not in other.view, 30)
    network.heal()
    await network.until(lambda: all(((victim, room), 1012) in closed for room in "abc"), 15)


@virtual(seeds=1)
async def test_refusals_during_a_failover_end_no_task_with_an_error(network):
    """Sentry's task factory reports each such error, also if the library handles it afterwards."""
    world, tasks = World(network), []

    def create(loop, coroutine, **options):
        tasks.append(asyncio.Task(coroutine, loop=loop, **options))
        return tasks[-1]

    asyncio.get_running_loop().set_task_factory(create)
    victim, *_ = await network.start(4, app=world.serve)
    await network.until(lambda: len(world.echoed) == 12, 30)
    await network.crash(victim)
    await asyncio.sleep(20)
    errors = [task.exception() for task in tasks if task.done() and not task.cancelled()]
    assert errors
    assert not any(isinstance(error, RapidError) for error in errors)
