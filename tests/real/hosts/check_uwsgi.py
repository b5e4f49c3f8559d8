"""The recipe for uWSGI survives a reload and a stop, and a member names the option that is missing."""

import os
import re
import signal
import socket
import time
from contextlib import ExitStack

import pytest

from rapid import ViewChange, blocking, discovery
from tests.real.neighbours.catalogue import ENVIRONMENTS
from tests.repo.docs.blocks import ROOT, python
from tests.support.waiting import WITHIN, wait_until

PAGE = ROOT / "docs/guides/threads.md"
(INI,) = re.findall(r"```ini\n(.*?)```", PAGE.read_text(), re.DOTALL)
(RECIPE,) = (block.code for block in python(PAGE) if "uwsgi" in block.code)
SITE = """
import time
from pathlib import Path

def job(token, stop):
    while not stop.wait(0.1):
        Path("working").touch()

def application(environ, start_response):
    print("<request>", flush=True)
    while not Path("go").exists():
        time.sleep(0.02)
    start_response("200 OK", [])
    return [b"done"]

start_member(job)
"""
SLOW_IMPORT = """
while not Path("loaded").exists():
    time.sleep(0.02)
"""
WARNING = "uWSGI is not configured for a member"

pytestmark = pytest.mark.timeout(400)


@pytest.fixture
def serve(start, tmp_path):
    def serve(ini, site=SITE):
        (tmp_path / "wsgi.py").write_text(RECIPE.replace("/run/shop", str(tmp_path / "shop")) + site)
        (tmp_path / "uwsgi.ini").write_text(ini)
        # at a reload, the wheel of uWSGI would run the interpreter outside its environment
        interpreter = ENVIRONMENTS / "hosts/bin/python"
        options = f"--http-socket socket --binary-path {interpreter} --hook-accepting print:loaded"
        return start(f"pyuwsgi --ini uwsgi.ini {options}")

    return serve


def test_uwsgi_workers_leave_at_a_reload_and_at_a_stop(serve, tmp_path):
    seeds = discovery.directory(tmp_path / "shop")
    with blocking.Cluster("127.0.0.1:0", seeds=seeds, cluster_name="shop") as watcher:
        changes, server, removals = watcher.changes(4 * WITHIN), serve(INI), []
        for number, ending in enumerate((signal.SIGHUP, signal.SIGTERM), 1):
            watcher.wait_for(size=4, timeout=4 * WITHIN)
            wait_until(
                lambda workers=3 * number: server.log.count("print:loaded") == workers,
                lambda: server.log,
                within=4 * WITHIN,
            )
            (tmp_path / "working").unlink(missing_ok=True)
            wait_until((tmp_path / "working").exists, lambda: server.log, within=4 * WITHIN)
            server.send_signal(ending)
            while len(removals) < 3 * number:
                if isinstance(change := next(changes), ViewChange):
                    removals += change.removed
        assert server.wait(4 * WITHIN) == 0
    assert [removal.left for removal in removals] == [True] * 6, server.log
    assert not re.search(f"{WARNING}|Traceback|NO MERCY", server.log), server.log


@pytest.mark.parametrize(
    ("send", "ending"),
    [(os.kill, signal.SIGTERM), (os.kill, signal.SIGINT), (os.killpg, signal.SIGINT)],
    ids=["SIGTERM", "SIGINT", "Ctrl-C"],
)
def test_uwsgi_finishes_its_requests_at_a_stop_and_its_workers_leave(serve, tmp_path, ending, send):
    seeds = discovery.directory(tmp_path / "shop")
    with blocking.Cluster("127.0.0.1:0", seeds=seeds, cluster_name="shop") as watcher, ExitStack() as stack:
        server, removals = serve(INI), []
        watcher.subscribe(lambda change: removals.extend(getattr(change, "removed", ())))
        wait_until(lambda: server.log.count("print:loaded") == 3, lambda: server.log, within=4 * WITHIN)
        clients = [stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in range(2)]  # one worker is idle
        for client in clients:
            client.connect(str(tmp_path / "socket"))
            client.sendall(b"GET / HTTP/1.0\r\n\r\n")
        wait_until(lambda: (server.output + server.log).count("<request>") == 2, lambda: server.log)
        send(server.pid, ending)
        wait_until(lambda: removals, lambda: server.log)
        (tmp_path / "go").touch()
        assert [stack.enter_context(one.makefile("rb")).read()[-4:] for one in clients] == [b"done"] * 2
        assert server.wait(4 * WITHIN) == 0
        wait_until(lambda: len(removals) == 3, lambda: server.log)
    assert [removal.left for removal in removals] == [True] * 3, server.log


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGHUP], ids=["stop", "reload"])
def test_uwsgi_workers_that_are_still_loading_leave(serve, tmp_path, ending):
    seeds = discovery.directory(tmp_path / "shop")
    with blocking.Cluster("127.0.0.1:0", seeds=seeds, cluster_name="shop") as watcher:
        server, removals = serve(INI, SITE + SLOW_IMPORT), []
        watcher.subscribe(lambda change: removals.extend(getattr(change, "removed", ())))
        watcher.wait_for(size=4, timeout=4 * WITHIN)
        server.send_signal(ending)
        wait_until(lambda: re.search("graceful shutdown|gracefully killing", server.log), lambda: server.log)
        time.sleep(1)  # the import outlasts the master's signals
        (tmp_path / "loaded").touch()
        wait_until(lambda: len(removals) == 3, lambda: server.log)
        assert [removal.left for removal in removals] == [True] * 3, server.log
        if ending == signal.SIGHUP:
            watcher.wait_for(size=4, timeout=4 * WITHIN)
            server.send_signal(signal.SIGTERM)
        assert server.wait(4 * WITHIN) == 0


@pytest.mark.parametrize("omitted", ["lazy-apps", "lazy-apps|master"])
def test_uwsgi_without_lazy_apps_is_named(serve, omitted):
    server = serve(re.sub(f"({omitted}) = true\n", "", INI))
    wait_until(lambda: re.search(f"{WARNING}.*lazy-apps", server.log), lambda: server.log, within=4 * WITHIN)
