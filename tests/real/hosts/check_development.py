"""Each recipe of "On your own machine" works with the real tool."""

import json
import os
import re
import signal
import socket
import time
from contextlib import ExitStack, suppress

import pytest

from tests.repo.docs.blocks import ROOT, python
from tests.support.ports import free_port
from tests.support.waiting import WITHIN, wait_until

from .debug_client import DebugClient

PAGE = ROOT / "docs/guides/applications.md"
MEMBERS, CELL, LAST_CELL, DEBUGGED = (block.code for block in python(PAGE)[-4:])
IN_FLASK, IN_DJANGO = re.findall(r"`([^`]*members\.start\(\))`", PAGE.read_text())
WARNING = "a member runs in the reloader's own process"

FLASK = """
import sys, flask, werkzeug, members
app = flask.Flask(__name__)
{}
if __name__ == "__main__":
    app.run(port=int(sys.argv[1]), debug=True)
"""
SETTINGS = """
DEBUG, SECRET_KEY, ROOT_URLCONF, WSGI_APPLICATION, urlpatterns = True, "x", "settings", "wsgi.application", []
"""
WSGI = """
import members
from django.core.wsgi import get_wsgi_application
application = get_wsgi_application()
"""
READY = """
import members
from django.apps import AppConfig
class Shop(AppConfig):
    name, path = "app", "."
    def ready(self):
        members.start()
"""
UVICORN = """
import asyncio, contextlib, sys, fastapi, uvicorn, members
@contextlib.asynccontextmanager
async def lifespan(app):
    await asyncio.to_thread(members.start)
    yield
app = fastapi.FastAPI(lifespan=lifespan)
if __name__ == "__main__":
    members.start()
    uvicorn.run("app:app", port=int(sys.argv[1]), reload=True)
"""
FLASK_RUN, SCRIPT = "flask run --debug --port {}", "python app.py {}"
RUNSERVER = "python -m django runserver --settings settings 127.0.0.1:{}"
RECIPES = {
    "flask": (FLASK_RUN, {"app": FLASK.format(IN_FLASK)}),
    "app.run": (SCRIPT, {"app": FLASK.format(IN_FLASK)}),
    "django": (RUNSERVER, {"settings": SETTINGS, "wsgi": WSGI + IN_DJANGO}),
    "uvicorn": ("uvicorn app:app --reload --port {}", {"app": UVICORN}),
}
MISTAKES = {
    "flask": (FLASK_RUN, {"app": FLASK.format("members.start()")}),
    "app.run": (SCRIPT, {"app": FLASK.format("members.start()")}),
    "django": (
        RUNSERVER,
        {"settings": SETTINGS + "INSTALLED_APPS = ['app.Shop']", "wsgi": WSGI, "app": READY},
    ),
    "uvicorn": (SCRIPT, {"app": UVICORN}),
}

pytestmark = pytest.mark.timeout(400)


@pytest.fixture
def run(start, tmp_path):
    """Writes modules, and starts a command with a free port."""

    def run(command, modules):
        for name, code in ({"members": MEMBERS} | modules).items():
            (tmp_path / f"{name}.py").write_text(code)
        return start(command.format(free_port()))

    return run


def wait_for_text(program, text, times=1):
    def read():
        return program.output + program.log

    wait_until(lambda: read().count(text) >= times, read, within=2 * WITHIN, every=0.1)


@pytest.mark.parametrize("name", RECIPES)
def test_only_the_new_code_runs_after_an_edit(name, run, tmp_path):
    server = run(*RECIPES[name])
    wait_for_text(server, "reporting", 2)

    def has_noticed_edit():  # a reloader misses an edit before its first look at the file
        if re.search("[Rr]eloading", server.log):
            return True
        (tmp_path / "members.py").write_text(MEMBERS.replace("reporting", "edited"))
        return False

    wait_until(has_noticed_edit, lambda: server.log, every=1)
    wait_for_text(server, "edited", 2)
    assert "reporting" not in server.output.partition("edited")[2]
    assert not re.search(f"{WARNING}|Traceback", server.log), server.log


@pytest.mark.parametrize("name", MISTAKES)
def test_a_member_in_the_supervisor_says_so_once(name, run):
    server = run(*MISTAKES[name])
    wait_for_text(server, WARNING)
    wait_for_text(server, "reporting", server.output.count("reporting") + 2)
    assert server.log.count(WARNING) == 1


def test_the_error_for_a_port_of_the_supervisor_names_the_reloader(run):
    command, modules = MISTAKES["app.run"]
    server = run(command, modules | {"members": MEMBERS.replace(":0", f":{free_port()}")})
    assert server.wait(2 * WITHIN) == 1
    assert re.search("BindError.*reloader", server.log), server.log


NOTEBOOK = """
import json
from jupyter_client.manager import run_kernel
with run_kernel() as kernel:
    replies = [kernel.execute(cell, reply=True, timeout=60)["content"] for cell in {!r}]
print(json.dumps([reply.get("evalue") for reply in replies]))
"""


def test_the_cell_of_a_notebook_can_run_twice(run):
    cell = CELL.replace("7400", str(free_port()))
    careless = cell.replace("await cluster.leave()", "pass")
    notebook = run("python cells.py", {"cells": NOTEBOOK.format([cell, cell, LAST_CELL, careless, careless])})
    assert notebook.wait(4 * WITHIN) == 0, notebook.log
    *before, last = json.loads(notebook.output)
    assert before == [None] * 4
    assert "another member of this process" in last


ENDPOINT = """
import asyncio, sys, uvicorn

@app.get("/users/{user}")
async def greet(user: str):
    if user == "stop":
        breakpoint()
    await asyncio.sleep(0.1)
    return user

sys.stdin = open("keys")
uvicorn.run(app, port=int(sys.argv[1]))
"""


def connect(port):
    def attempt():
        with suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", port), 2 * WITHIN)

    return wait_until(attempt, within=3 * WITHIN, every=0.1)


def test_a_request_goes_on_after_a_minute_at_a_breakpoint(start, tmp_path):
    """All cases share the minute."""

    def request(port, user):
        connection = stack.enter_context(connect(port))
        connection.sendall(f"GET /users/{user} HTTP/1.0\r\n\r\n".encode())
        return lambda: int(connection.recv(100).split()[1])

    def stop(name, lease="", *, has_debugpy=True):
        code = DEBUGGED.replace("shop-debug", name).replace('lease="10m"', lease)
        (tmp_path / f"{name}.py").write_text(code + ENDPOINT)
        port, adapter = free_port(), free_port()
        debugger = f"-m debugpy --listen 127.0.0.1:{adapter}" * has_debugpy
        server = start(f"python {debugger} {name}.py {port}")
        connect(port).close()
        if not has_debugpy:
            answer = request(port, "stop")
            wait_for_text(server, "(Pdb)")
            return server, port, answer, lambda: keys.write(b"continue\n")
        client = DebugClient(stack.enter_context(stack.enter_context(connect(adapter)).makefile("rwb")))
        client.attach()
        answer = request(port, "stop")
        stopped = client.wait_for("stopped")
        assert stopped["allThreadsStopped"]
        return server, port, answer, lambda: client.send("continue", threadId=stopped["threadId"])

    with ExitStack() as stack:
        os.mkfifo(tmp_path / "keys")
        keys = stack.enter_context((tmp_path / "keys").open("r+b", buffering=0))
        cases = [stop("recipe", 'lease="10m"'), stop("short"), stop("one_thread", has_debugpy=False)]
        time.sleep(60)
        for (server, port, answer, go_on), status in zip(cases, (200, 504, 200), strict=True):
            go_on()
            assert (answer(), request(port, "ann")()) == (status, 200), server.log

        # however the developer ends it, the next run does not wait for the long lease
        server = cases[0][0]
        for number in (signal.SIGKILL, signal.SIGINT):
            server.send_signal(number)
            server.wait(WITHIN)
            server = start(f"python recipe.py {(port := free_port())}")
            assert request(port, "ann")() == 200


FROZEN = """
import datetime, os, queue, time, freezegun, time_machine
from rapid import Settings, blocking, discovery

seeds = discovery.directory(os.path.abspath("seeds"))
member = blocking.Cluster("127.0.0.1:0", seeds=seeds, settings=Settings(lease=10))
ticks, start = queue.SimpleQueue(), datetime.datetime(2040, 1, 1, tzinfo=datetime.UTC)
with member, blocking.locks(member) as locks:
    with locks.hold("kept", timeout=30) as held, {} as frozen:
        with blocking.schedule(member, lambda tick, token: ticks.put(tick), every="1d", name="daily"):
            while ticks.empty():
                frozen.move_to(start := start + datetime.timedelta(days=1))
                time.sleep(0.5)
        assert ticks.get().year == 2040
        with locks.hold("during", timeout=30):
            held.check()
    with locks.hold("after", timeout=30):
        assert not member.stats["lease_lapses"]
"""


@pytest.mark.parametrize("freeze", ["freezegun.freeze_time(start)", "time_machine.travel(start, tick=False)"])
def test_a_frozen_clock_moves_schedules_and_no_lease(freeze, run):
    program = run("python frozen.py", {"frozen": FROZEN.format(freeze)})
    assert program.wait(2 * WITHIN) == 0, program.log
