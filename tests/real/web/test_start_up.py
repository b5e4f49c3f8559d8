"""A worker's start-up under gunicorn: a reload does not fail it, and no worker serves without a member."""

import signal
import sys

import pytest

from tests.support.ports import free_port

from .servers import Servers, until

pytestmark = pytest.mark.web

APPLICATION = """
import asyncio, contextlib, os, pathlib, rapid
from fastapi import FastAPI
from rapid.integrations import startup
from rapid.integrations.fastapi import lifespan

def note(what):
    pathlib.Path(f"{what}-{os.getpid()}").touch()

async def look_up():
    note("joins")
    while not os.path.exists("seeds"):
        await asyncio.sleep(0.05)
    return [cluster.endpoint]

def create_member():
    global cluster
    settings = rapid.Settings(probe_timeout=5.0, probe_interval=5.0)
    cluster = rapid.Cluster("127.0.0.1:0", seeds=look_up, bootstrap_expect=1, settings=settings)
    return cluster

@contextlib.asynccontextmanager
async def live(app):
    if os.path.exists("hurry"):
        startup.JOIN_LIMIT = 0.5
    async with lifespan(create_member)(app) as state:
        if os.path.exists("slow"):
            asyncio.current_task().cancel()  # as gunicorn does after 30 s
            await asyncio.sleep(60)
        note("serves")
        yield state

app = FastAPI(lifespan=live)
"""


@pytest.fixture
def start(tmp_path):
    def start(worker, *files):
        for name in files:
            (tmp_path / name).touch()
        (tmp_path / "shop.py").write_text(APPLICATION)
        options = "-k", worker, "-b", f"127.0.0.1:{free_port()}", "--error-logfile", "log"
        return servers.start(sys.executable, "-m", "gunicorn", *options, "shop:app")

    with Servers(tmp_path) as servers:
        yield start


@pytest.mark.parametrize("worker", ["asgi", "uvicorn.workers.UvicornWorker"])
async def test_a_reload_during_the_join_replaces_the_worker(start, tmp_path, worker):
    server = start(worker)
    await until(lambda: list(tmp_path.glob("joins-*")))
    server.send_signal(signal.SIGHUP)
    await until(lambda: len(list(tmp_path.glob("joins-*"))) == 2 or server.poll() is not None)
    (tmp_path / "seeds").touch()
    await until(lambda: list(tmp_path.glob("serves-*")) or server.poll() is not None)
    server.terminate()
    await until(lambda: server.poll() is not None)
    assert (server.returncode, len(list(tmp_path.glob("serves-*")))) == (0, 1)


async def test_a_join_that_takes_too_long_stops_the_server(start, tmp_path):
    server = start("asgi", "hurry")
    await until(lambda: server.poll() is not None)
    assert "the server allows 0.5 s for the join" in (tmp_path / "log").read_text()


async def test_a_worker_whose_start_up_is_cancelled_after_the_join_exits(start, tmp_path):
    start("asgi", "seeds", "slow")
    await until(lambda: len(list(tmp_path.glob("joins-*"))) > 1)
    assert "ASGI server listening" not in (tmp_path / "log").read_text()
