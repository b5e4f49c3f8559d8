"""``rapid.preload()`` before the forks of gunicorn, of multiprocessing and of our own fork server."""

import json
import os
import secrets
import signal
import sys

import pytest

from rapid._tools.agent.fleet import Fleet, Overdue
from rapid._tools.agent.forking import fork_server
from tests.real.processes.waiting import LOCAL, form
from tests.support.processes import is_running, parent_of, run_python, started
from tests.support.waiting import until, wait_until

pytestmark = pytest.mark.linux

APPLICATION = """
import json, os, pathlib, sys
import rapid
from rapid._member.process.environment import environment

rapid.preload()
tls = rapid.TLS.from_environment(required=False)
parent, modules = os.getpid(), set(sys.modules)

def post_worker_init(worker=None):
    global cluster
    drawn = environment().random.getrandbits(64)
    seeds = rapid.discovery.directory(os.path.abspath("seeds"))
    cluster = rapid.blocking.Cluster("127.0.0.1:0", seeds=seeds, cluster_name="shop", tls=tls)
    cluster.start()
    view = cluster.wait_for(3, timeout=60)
    report = {
        "forked": parent == os.getppid(),
        "threads": len(os.listdir(f"/proc/{parent}/task")),
        "ids": sorted({str(member.node_id) for member in view.members}),
        "drawn": drawn,
        "imported": [name for name in set(sys.modules) - modules if name.startswith(("rapid", "grpc"))],
    }
    (file := pathlib.Path(str(os.getpid()))).write_text(json.dumps(report))
    file.rename(f"{file}.json")

def work(barrier):
    post_worker_init()
    barrier.wait(60)
    cluster.close()

def app(environ, start_response): ...
"""
FORKSERVER = """
import multiprocessing, shop

context = multiprocessing.get_context("forkserver")
context.set_forkserver_preload(["shop"])
barrier = context.Barrier(3)
workers = [context.Process(target=shop.work, args=[barrier]) for _ in range(3)]
for worker in workers:
    worker.start()
for worker in workers:
    worker.join()
    assert worker.exitcode == 0
"""


def test_preload_leaves_no_thread_descriptor_or_handler():
    program = """
import os, signal, rapid

def state():
    return *map(os.listdir, ("/proc/self/task", "/proc/self/fd")), signal.getsignal(15), dict(os.environ)

before = state()
rapid.preload()
rapid.preload()
assert state() == before
"""
    assert run_python("-c", program).stderr == ""


@pytest.fixture(params=["plain", "secret"])
def shop(request, tmp_path, monkeypatch):
    (tmp_path / "shop.py").write_text(APPLICATION)
    if request.param == "secret":
        monkeypatch.setenv("RAPID_SECRET", secrets.token_hex(32))
    return tmp_path


def assert_three_distinct_members(folder):
    reports = [json.loads(file.read_text()) for file in folder.glob("*.json")]
    assert len({report.pop("drawn") for report in reports}) == len(reports[0]["ids"]) == 3
    assert reports == 3 * [{"forked": True, "threads": 1, "ids": reports[0]["ids"], "imported": []}]


@pytest.mark.slow
def test_children_of_a_forkserver_form_a_cluster_without_imports(shop):
    run_python("-c", FORKSERVER, cwd=shop, timeout=100)
    assert_three_distinct_members(shop)


def test_workers_of_gunicorn_form_a_cluster_without_imports(shop):
    # recent versions of gunicorn serve their control socket on a thread
    (shop / "gunicorn.conf.py").write_text("from shop import post_worker_init\ncontrol_socket_disable = True")
    options = ("--preload", "--workers=3", "--bind=127.0.0.1:0", "shop:app")
    with started(sys.executable, "-m", "gunicorn", *options, cwd=shop, start_new_session=True) as master:
        try:
            wait_until(lambda: len(list(shop.glob("*.json"))) == 3)
        finally:
            os.killpg(master.pid, signal.SIGKILL)
    assert_three_distinct_members(shop)


async def test_a_fork_server_ends_its_agents():
    with fork_server() as server:
        fleet = Fleet(fork_server=server)
        agents = await form(fleet, 2)
        [parent] = {parent_of(agent.process.pid) for agent in agents}
    async with fleet:
        assert not any(map(is_running, [parent, *(agent.process.pid for agent in agents)]))


async def test_a_fleet_reports_a_killed_fork_server_and_still_ends_its_agents():
    with fork_server() as server:
        async with Fleet(fork_server=server) as fleet:
            pid = (await fleet.start(*LOCAL)).process.pid
            os.kill(parent_of(pid), signal.SIGKILL)
            with pytest.raises(Overdue):
                await fleet.start(*LOCAL)
    await until(lambda: not is_running(pid))
