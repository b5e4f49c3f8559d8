"""The workers of uvicorn and of the manual's recipe for gunicorn come back after any kill."""

import os
import signal
import sys

import httpx2
import pytest

from tests.repo.docs.blocks import ROOT, python
from tests.support.ports import free_port

from .servers import Servers, until

pytestmark = pytest.mark.web

CENSUS = """
@app.get("/")
def processes():
    return [int(one.metadata["pid"]) for one in cluster.view.members if cluster.status.is_ready]
"""


def uvicorn(servers, port, count):
    # more than the default, for a busy machine; the parent waits as long for a worker killed in a check
    return servers.uvicorn("census", port, "--workers", count, "--timeout-worker-healthcheck", 15)


def gunicorn(servers, port, count):
    blocks = [block.code for block in python(ROOT / "docs/guides/threads.md")]
    (shop,), (hooks,) = (
        [code for code in blocks if mark in code] for mark in ("from flask", "from shop import cluster")
    )
    (servers.path / "shop.py").write_text(
        "import os\n" + shop.replace('{"role": "shop"}', '{"pid": str(os.getpid())}') + CENSUS
    )
    (servers.path / "gunicorn.conf.py").write_text(hooks)
    options = ("--workers", count, "--timeout", 60, "--bind", f"127.0.0.1:{port}", "--log-level", "warning")
    members = ("env", "RAPID_SEED_DIRECTORY=~/.cache/shop-members")
    return servers.start(*members, sys.executable, "-m", "gunicorn", *options, "shop:app")


@pytest.mark.parametrize("count", [1, 2, pytest.param(4, marks=pytest.mark.verify)])
@pytest.mark.parametrize("start", [uvicorn, gunicorn])
async def test_the_service_comes_back(start, count, tmp_path):
    port, dead = free_port(), set()

    def living():
        try:
            pids = httpx2.get(f"http://127.0.0.1:{port}/", trust_env=False, verify=False).json()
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


SITE = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application

settings.configure(INSTALLED_APPS=["jobs"])
application = get_wsgi_application()
"""
COMMAND = """
import os
from django.core.management import BaseCommand

class Command(BaseCommand):
    def handle(self, **options):
        with open("ticks", "a") as ticks:
            print(os.getpid(), file=ticks)
"""


async def test_the_schedule_of_a_django_site_outlives_its_worker(tmp_path):
    (hooks,) = (
        block.code for block in python(ROOT / "docs/guides/threads.md") if "clear_sessions" in block.code
    )
    (tmp_path / "gunicorn.conf.py").write_text(
        hooks.replace('cron="0 3 * * *"', "every=1").replace("/run/shop", "~/members")
    )
    (tmp_path / "mysite.py").write_text(SITE)
    (commands := tmp_path / "jobs" / "management" / "commands").mkdir(parents=True)
    (commands / "clearsessions.py").write_text(COMMAND)
    (ticks := tmp_path / "ticks").touch()
    with Servers(tmp_path) as servers:
        options = ("--workers", 2, "--timeout", 60, "--bind", f"127.0.0.1:{free_port()}")
        server = servers.start(sys.executable, "-m", "gunicorn", *options, "mysite")
        await until(lambda: len(ticks.read_text().split()) > 2, "three ticks")
        os.kill(int(owner := ticks.read_text().split()[-1]), signal.SIGKILL)
        await until(lambda: ticks.read_text().split()[-1] != owner, "a tick on another worker")
        server.terminate()
        await until(lambda: server.poll() == 0, "an orderly end")
