"""At SIGTERM gunicorn stops as it does without the library, and its members leave."""

import asyncio
import re
import sys

import httpx2
import pytest

from rapid import Cluster, Settings
from tests.support.ports import free_port

from .servers import Servers, until

pytestmark = pytest.mark.web

APP = """
import asyncio, os, pathlib, signal, time
from rapid import Settings, blocking

SEED, WHEN = pathlib.Path("arguments").read_text().split()


def join(when):
    if when == WHEN:
        member = blocking.Cluster("127.0.0.1:0", seeds=[SEED], settings=Settings.local(exit_timeout=20))
        member.start()
        return member


def work():
    pathlib.Path("began").touch()
    while not os.path.exists("go"):
        time.sleep(0.02)
    return signal.getsignal(signal.SIGTERM).__qualname__.encode()


def wsgi(environ, start_response):
    start_response("200 OK", [])
    return [work()]


async def asgi(scope, receive, send):
    if scope["type"] == "lifespan":
        await receive()
        member = await asyncio.to_thread(join, "lifespan")
        await send({"type": "lifespan.startup.complete"})
        await receive()
        if member:  # it has started under uvicorn's handler, so the library has installed none
            await asyncio.to_thread(member.leave)
        await send({"type": "lifespan.shutdown.complete"})
    else:
        body = await asyncio.to_thread(work)
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": body})


join("import")
"""
HOOKS = """
def post_fork(server, worker):
    if open("arguments").read().endswith("post_fork"):
        import shop

        shop.join("post_fork")


def post_worker_init(worker):
    import shop

    shop.join("post_worker_init")


def worker_exit(server, worker):
    server.log.info("the hook worker_exit ran")
"""
WORKERS = {"sync": ["shop:wsgi"], "uvicorn": ["--worker-class", "uvicorn_worker.UvicornWorker", "shop:asgi"]}


async def stop_during_a_request(path, options, founder, when):
    """Return the exit status, the worker's handler of SIGTERM, and the log from the signal on."""
    path.mkdir()
    (path / "shop.py").write_text(APP)
    (path / "gunicorn.conf.py").write_text(HOOKS)
    (path / "arguments").write_text(f"{founder.endpoint} {when}")
    address, log = f"127.0.0.1:{free_port()}", path / "log"
    log.touch()
    with Servers(path) as servers:
        logging = ("--error-logfile", log, "--capture-output")
        server = servers.start(sys.executable, "-m", "gunicorn", "--bind", address, *logging, *options)
        await until(lambda: "Booting worker" in log.read_text(), "a worker")
        async with httpx2.AsyncClient(trust_env=False, verify=False, timeout=120) as client:
            request = asyncio.create_task(client.get(f"http://{address}/"))
            await until((path / "began").exists, "the request")
            size = 1 if when == "never" else 2
            await until(lambda: founder.view.size == size, "the member")
            server.terminate()
            await until(lambda: "Handling signal: term" in log.read_text(), "the signal")
            await asyncio.sleep(0.5)
            assert (founder.view.size, server.poll()) == (size, None), "it must finish its request first"
            (path / "go").touch()
            handler = (await request).text
        await until(lambda: server.poll() is not None, "the end")
        lines = log.read_text().partition("Handling signal: term")[2]
        return server.returncode, handler, sorted(re.sub(r"\d+", "0", lines).splitlines())


@pytest.mark.parametrize("preload", [[], ["--preload"]], ids=["plain", "preload"])
@pytest.mark.parametrize(
    ("worker", "when"),
    [
        *((worker, when) for worker in WORKERS for when in ("import", "post_worker_init")),
        ("sync", "post_fork"),
        ("uvicorn", "lifespan"),
    ],
)
async def test_gunicorn_stops_as_without_the_library_and_the_member_leaves(worker, when, preload, tmp_path):
    """With ``--preload``, a member that starts at the import is in gunicorn's master."""
    options = [*preload, *WORKERS[worker]]
    # within the test, this member would not notice a crash
    async with Cluster(
        "127.0.0.1:0", settings=Settings.local(probe_interval=5.0, probe_retry=4.0)
    ) as founder:
        expected = await stop_during_a_request(tmp_path / "without", options, founder, "never")
        assert expected[0] == 0
        changes = founder.changes()
        await anext(changes)
        assert await stop_during_a_request(tmp_path / "with", options, founder, when) == expected
        async with asyncio.timeout(30):
            assert (await anext(changes)).joined
            assert [removal.left for removal in (await anext(changes)).removed] == [True]
