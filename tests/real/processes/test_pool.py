"""A client's pools of httpx clients and gRPC channels follow real servers through every kind of restart."""

import asyncio
import sys
from contextlib import ExitStack

import grpc
import httpx
import pytest

import rapid
from tests.support.ports import free_endpoints
from tests.support.processes import started

SERVER = """
import asyncio, os, signal, sys
import grpc, rapid

async def answer(*_):
    await asyncio.sleep(0.2)  # so that requests are under way when it leaves
    return b"%d" % os.getpid()

async def serve_http(reader, writer):
    try:
        while await reader.readuntil(b"\\r\\n\\r\\n"):
            writer.write(b"HTTP/1.1 200 OK\\r\\ncontent-length: 10\\r\\n\\r\\n%10b" % await answer())
    except (EOFError, OSError):
        writer.close()

async def main(listen, *seeds):
    stop, server = asyncio.Event(), grpc.aio.server()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    methods = {"Ask": grpc.unary_unary_rpc_method_handler(answer)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Pid", methods)])
    target = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    http = await asyncio.start_server(serve_http, "127.0.0.1", 0)
    metadata = {"grpc": target, "url": f"http://127.0.0.1:{http.sockets[0].getsockname()[1]}"}
    async with rapid.Cluster(listen, seeds=seeds, metadata=metadata | {"pid": str(os.getpid())}):
        await stop.wait()
    await asyncio.to_thread(sys.stdin.read)  # it drains until the test has seen it go
    await server.stop(5)

asyncio.run(main(*sys.argv[1:]))
"""


async def until(condition):
    async with asyncio.timeout(90):
        while not condition():  # noqa: ASYNC110 - it depends on other processes
            await asyncio.sleep(0.05)


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_the_pools_follow_a_rolling_restart_a_kill_and_a_full_restart():  # noqa: C901 - one story
    seeds, opened, answers, failures = free_endpoints(3), [], [], []

    def start(at):
        return stack.enter_context(started(sys.executable, "-c", SERVER, seeds[at], *seeds, stdin=-1))

    def open_http(member):
        opened.append(httpx.AsyncClient(base_url=member.metadata["url"], trust_env=False, timeout=30))
        return opened[-1]

    def open_grpc(member):
        opened.append(grpc.aio.insecure_channel(member.metadata["grpc"], [("grpc.enable_http_proxy", 0)]))
        return opened[-1]

    async def ask_http():
        async with http.use() as session:
            return int((await session.get("/")).content)

    async def ask_grpc():
        async with channels.use() as channel:
            return int(await channel.unary_unary("/Pid/Ask")(b"", timeout=30))

    async def load(ask):
        while True:
            try:
                answers.append(await ask())
            except (httpx.HTTPError, grpc.RpcError, ConnectionError) as error:
                failures.append(error)
                await asyncio.sleep(0.05)

    def list_pids():
        return {int(member.metadata["pid"]) for member in http}

    async def reach_all():
        pids = {server.pid for server in servers}
        await until(lambda: list_pids() == pids)
        for ask in (ask_http, ask_grpc):
            assert set(await asyncio.gather(ask(), ask(), ask())) == pids

    with ExitStack() as stack:
        servers = [start(at) for at in range(3)]
        async with (
            rapid.Cluster("127.0.0.1:0", seeds=seeds, client=True) as client,
            client.pool(open_http) as http,
            client.pool(open_grpc) as channels,
        ):
            await reach_all()
            loads = [asyncio.create_task(load(ask)) for ask in (ask_http, ask_grpc) * 3]
            for at, server in enumerate(servers):
                server.terminate()
                await until(lambda: server.pid not in list_pids())  # noqa: B023 - awaited here
                seen = len(answers)
                await until(lambda: len(answers) > seen + 4 * len(loads))  # noqa: B023 - awaited here
                server.stdin.close()
                await asyncio.to_thread(server.wait, 60)
                servers[at] = start(at)
                await reach_all()
            assert not any(task.done() for task in loads)
            assert not failures
            for task in loads:
                task.cancel()
            for victims, end in (([1], "kill"), ([0, 1, 2], "terminate"), ([0, 1, 2], "kill")):
                for at in victims:
                    getattr(servers[at], end)()
                    servers[at].stdin.close()
                for at in victims:
                    await asyncio.to_thread(servers[at].wait, 60)
                for at in victims:
                    servers[at] = start(at)
                await reach_all()
                assert client.view.size == 3
    assert len(opened) == 2 * 13
    assert all(one.is_closed for one in opened if isinstance(one, httpx.AsyncClient))
    channels = [one for one in opened if isinstance(one, grpc.aio.Channel)]
    for channel in channels:
        with pytest.raises(grpc.aio.UsageError, match="closed"):
            await channel.unary_unary("/Pid/Ask")(b"")
