"""A ``blocking.Cluster`` hands off while its gunicorn worker waits for a stream, before it is killed."""

import asyncio
import os
import signal
import sys
from contextlib import suppress

import pytest

import rapid
from tests.support.ports import free_port
from tests.support.processes import Programs
from tests.support.waiting import until

APPLICATION = """
import os, time
from contextlib import ExitStack
from rapid import blocking

stack = ExitStack()

def post_worker_init(worker):
    cluster = stack.enter_context(blocking.Cluster("127.0.0.1:0", seeds=[os.environ["SEED"]]))
    hooks = {"save": lambda shard: b"saved", "restore": lambda *_: None, "handle": lambda *_: b"web"}
    stack.enter_context(blocking.shards(cluster, 2, name="counts", even=True, **hooks))

def worker_exit(server, worker):
    stack.close()

def app(environ, start_response):
    start_response("200 OK", [])
    while True:
        yield b"!"
        time.sleep(0.1)
"""


@pytest.mark.slow
@pytest.mark.web
@pytest.mark.linux
@pytest.mark.parametrize("kind", ["sync", "gthread"])
async def test_a_worker_with_an_open_stream_hands_off_its_state_and_its_vote(tmp_path, kind):
    restored, port, programs = {}, free_port(), Programs(tmp_path)

    async def restore(shard, state):
        restored[shard] = state

    async def save(shard):
        return restored.pop(shard)

    async def handle(shard, payload, token):
        return b"test"

    (tmp_path / "shop.py").write_text(APPLICATION)
    async with (
        rapid.Cluster("127.0.0.1:0") as cluster,
        rapid.shards(
            cluster, 2, name="counts", even=True, handle=handle, save=save, restore=restore
        ) as shards,
    ):
        options = ("-c", "python:shop", "-k", kind, "--bind", f"127.0.0.1:{port}", "--graceful-timeout", 300)
        variables = {**os.environ, "SEED": str(cluster.endpoint)}
        command = (
            sys.executable,
            "-m",
            "gunicorn",
            *options,
            "--timeout",
            300,
            "--no-control-socket",
            "shop:app",
        )
        server = programs.start(*command, env=variables, start_new_session=True)
        try:
            await until(lambda: len({shards.owner(0), shards.owner(1)} - {None}) == 2, programs.describe)
            assert {await shards.call(shard, b"", timeout=30) for shard in (0, 1)} == {b"web", b"test"}
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET / HTTP/1.0\r\n\r\n")
            await reader.readuntil(b"!")
            server.send_signal(signal.SIGTERM)
            await until(lambda: b"saved" in restored.values(), programs.describe)
            await until(lambda: cluster.view.voters == (cluster.me,), programs.describe)
            assert server.poll() is None
            writer.close()
            assert await server.status() == 0
            assert "Traceback" not in server.log
        finally:
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)
            programs.close()
        await until(lambda: cluster.view.size == 1)
