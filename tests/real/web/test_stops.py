"""A real server finishes the work that it has accepted, while its member hands off under any lifespan."""

import asyncio
import signal
import sys
from functools import partial

import httpx
import pytest

from tests.support.ports import free_port

from .servers import Servers, listens, until

pytestmark = [pytest.mark.web, pytest.mark.linux, pytest.mark.slow]

APP = """
import asyncio
from contextlib import asynccontextmanager
from pathlib import Path

from fastapi import BackgroundTasks, FastAPI

import rapid


async def work(token):
    Path("working").touch()
    await asyncio.Future()


async def save():
    Path("saved").touch()


@asynccontextmanager
async def lifespan(app):
    async with (
        rapid.Cluster("127.0.0.1:0", seeds=rapid.discovery.directory(Path.cwd() / "d")) as cluster,
        rapid.singleton(cluster, work, name="work", save=save),
    ):
        yield


app = FastAPI(lifespan=lifespan)


async def send_invoice():
    while not Path("go").exists():
        await asyncio.sleep(0.05)
    Path("sent").touch()


@app.post("/invoices", status_code=202)
async def accept(tasks: BackgroundTasks):
    tasks.add_task(send_invoice)
"""
UVICORN = "uvicorn --port={port}"
GUNICORN = "gunicorn --bind=127.0.0.1:{port} --worker-class="


@pytest.mark.parametrize(
    ("command", "number"),
    [
        (UVICORN, signal.SIGTERM),
        (UVICORN, signal.SIGINT),
        (f"{GUNICORN}uvicorn_worker.UvicornWorker", signal.SIGHUP),
        (f"{GUNICORN}asgi", signal.SIGTERM),
    ],
    ids=["uvicorn", "uvicorn-sigint", "gunicorn-reload", "gunicorn-asgi"],
)
async def test_the_state_is_saved_while_the_server_waits_for_a_background_task(command, number, tmp_path):
    (tmp_path / "shop.py").write_text(APP)
    port = free_port()
    with Servers(tmp_path) as servers:
        server = servers.start(sys.executable, "-m", *command.format(port=port).split(), "shop:app")
        await until((tmp_path / "working").exists, "the work")
        await until(partial(listens, port), "the port")
        async with httpx.AsyncClient(trust_env=False, verify=False, timeout=60) as client:
            assert (await client.post(f"http://127.0.0.1:{port}/invoices")).status_code == 202
            # the connection stays open, because gunicorn's own worker waits only for connections
            server.send_signal(number)
            await asyncio.sleep(9)  # longer than `stop_timeout`
            await until((tmp_path / "saved").exists, "the hand-off", within=15)
            (tmp_path / "go").touch()
            await until((tmp_path / "sent").exists, "the background task", within=15)
