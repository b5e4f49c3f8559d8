"""The workers of uvicorn and of the manual's recipe for gunicorn come back after any kill."""

import os
import signal
import sys

import httpx2
import pytest

from tests.docs.blocks import ROOT, python

from .servers import Servers, free_port, until

pytestmark = pytest.mark.web

CENSUS = """
@app.get("/")
def processes():
    return [int(one.metadata["pid"]) for one in cluster.view.members if cluster.status.is_ready]
"""


def uvicorn(servers, port, count):
    return servers.uvicorn("census", port, "--workers", count, "--timeout-worker-healthcheck", 60)


def gunicorn(servers, port, count):
    blocks = [block.code for block in python(ROOT / "docs" / "applications.md")]
    (shop,), (hooks,) = (
        [code for code in blocks if mark in code] for mark in ("from flask", "def post_worker")
    )
    (servers.path / "shop.py").write_text(
        shop.replace('{"role": "shop"}', '{"pid": str(os.getpid())}') + CENSUS
    )
    (servers.path / "gunicorn.conf.py").write_text(hooks)
    options = ("--workers", count, "--timeout", 60, "--bind", f"127.0.0.1:{port}", "--log-level", "warning")
    return servers.start(sys.executable, "-m", "gunicorn", *options, "shop:app")


@pytest.mark.parametrize("count", [1, 2, 4])
@pytest.mark.parametrize("start", [uvicorn, gunicorn])
async def test_the_service_comes_back(start, count, tmp_path):
    port, dead = free_port(), set()

    def living():
        try:
            pids = httpx2.get(f"http://127.0.0.1:{port}/", trust_env=False).json()
        except httpx2.TransportError:
            return None
        return pids if len(pids) == count and dead.isdisjoint(pids) else None

    with Servers(tmp_path) as servers:
        server = start(servers, port, count)
        # a sole worker of uvicorn has no parent that would replace it
        for killed in sorted({1, count - 1, count} - {0}) if (start, count) != (uvicorn, 1) else ():
            for pid in (await until(living, "all workers"))[:killed]:
                dead.add(pid)
                os.kill(pid, signal.SIGKILL)
        dead.update(await until(living, "all workers"))
        servers.kill(server)
        start(servers, port, count)
        await until(living, "a new service")
