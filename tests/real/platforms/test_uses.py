"""What a newcomer tries first, with real processes. On Linux, other tests cover each of these."""

import asyncio
import json
import re
import socket
import sys
from contextlib import ExitStack
from functools import partial

import pytest

import rapid
import rapid.blocking
from rapid._base.system import name_system
from rapid._member.seeding.seed_command import run_command as run_seed_command
from tests.repo.docs.test_membership import define
from tests.support.ports import free_endpoints
from tests.support.processes import RAPID, run_command, run_python
from tests.support.waiting import until

from .processes import agent
from .readme import README, WATCH, read_view, running

pytestmark = pytest.mark.timeout(600)
on_windows = pytest.mark.skipif(sys.platform != "win32", reason="needs Windows")
WORKER = WATCH.replace("seeds=seeds", "seeds=rapid.discovery.directory(*seeds), cluster_name='shop'")


def run_rapid(line, folder, **options):
    return run_command(*RAPID, *line.split(), cwd=folder, **options)


def test_the_first_program_follows_two_joins_and_a_kill():
    addresses, members = free_endpoints(3), []
    with ExitStack() as stack:
        for count, address in enumerate(addresses):
            members.append(stack.enter_context(running(WATCH, address, *addresses[:1] * bool(count))))
            assert len({read_view(member, addresses[: count + 1]) for member in members}) == 1
        members.pop(0).kill()
        assert len({read_view(member, addresses[1:]) for member in members}) == 1


async def test_a_pool_keeps_a_client_for_each_member():
    connect = define("docs/guides/membership.md", "connect")
    create = partial(rapid.Cluster, "127.0.0.1:0", metadata={"url": "http://127.0.0.1:8001"})
    async with create() as first, first.pool(connect) as pool:
        async with create(seeds=[first.endpoint]) as second:
            await until(lambda: second.me in pool, within=300)
            async with pool.use(second.me) as client:
                assert not client.is_closed
        await until(lambda: client.is_closed, within=300)
        assert list(pool) == [first.me]


def test_an_operator_makes_an_agent_leave(tmp_path):
    (admin,) = free_endpoints(1)
    with agent(None, tmp_path, "--admin", admin) as process:
        run_rapid(f"leave --admin {admin}", tmp_path)
        process.wait_for("leaving")
        assert process.wait() == 0


def test_the_demo_agrees(tmp_path):
    assert json.loads(run_rapid("demo --nodes 4 --kill 1 --limit 300 --json", tmp_path).stdout)["agreed"]


def test_ten_members_are_measured_exported_and_reported(tmp_path):
    options = re.search(r"^rapid bench run bootstrap (.*)", README, re.MULTILINE)[1]
    done = run_rapid(
        f"bench run bootstrap-crash {options} --nodes 10 --runs 1 --limit 500 --keep-logs", tmp_path
    )
    assert "not measured" in done.stderr
    assert len(list(tmp_path.glob("bench-logs/*/*.log"))) == 10
    (row,) = json.loads(run_rapid("bench export --format json", tmp_path).stdout)
    assert row["outcome"] == "ok"
    assert name_system() in row["platform"]
    assert min(row[name] for name in ("bootstrap_seconds", "crash_seconds", "bootstrap_rss_mb")) > 0
    assert not [name for name in row if name.endswith(("pss_mb", "kilobytes", "packets"))]
    run_rapid("bench report", tmp_path)
    assert row["platform"] in (tmp_path / "bench-report" / "index.html").read_text(encoding="utf-8")


def test_a_frozen_agent_is_removed(tmp_path):
    assert (
        "1 ok" in run_rapid("bench run freeze --nodes 3 --runs 1 --settle 0 --peers rapid", tmp_path).stdout
    )


async def test_the_last_worker_of_a_directory_goes_on_and_gets_a_lock(tmp_path):
    folder, addresses = tmp_path / "größer als 東京", free_endpoints(2)
    with ExitStack() as stack:
        others = [stack.enter_context(running(WORKER, address, folder)) for address in addresses]
        await asyncio.to_thread(read_view, others[0], addresses)
        seeds = rapid.discovery.directory(folder)
        async with rapid.Cluster("127.0.0.1:0", seeds=seeds, cluster_name="shop") as cluster:
            before = await cluster.wait_for(3)
            for other in others:
                other.kill()
            after = await cluster.wait_for(predicate=lambda view: view.size == 1)
            assert after.cluster_id != before.cluster_id
            async with rapid.locks(cluster) as locks, locks.hold("cart") as held:
                assert held.token.cluster_id == after.cluster_id


def test_a_seed_command_is_written_as_the_system_writes_paths(tmp_path):
    with rapid.blocking.Cluster("127.0.0.1:0") as seed:
        (script := tmp_path / "new seeds.py").write_text(f"print('{seed.endpoint}')")
        with agent(
            None, tmp_path, "--bootstrap-expect=1", "--seed-command", f'{sys.executable} "{script}"'
        ) as joiner:
            assert joiner.endpoint in map(str, seed.wait_for(2).endpoints)


async def test_a_missing_seed_command_is_named():
    with pytest.raises(FileNotFoundError, match="no-such-program"):
        await rapid.discovery.command(["no-such-program"])()


@on_windows
async def test_a_batch_file_is_found_without_its_suffix(tmp_path):
    (tmp_path / "az.cmd").write_text("@echo 127.0.0.1:7400")
    assert await rapid.discovery.command([tmp_path / "az"], timeout=60)() == [("127.0.0.1", 7400)]


@on_windows
@pytest.mark.parametrize("folder", ["tools", "Program Files (x86)"])
async def test_a_batch_file_passes_on_the_operators_of_its_shell(tmp_path, folder):
    words = ["[?starts_with(name,'shop')].privateIps", "a|b", "a&&b", "a>b", "a b", "--tag=x", "(a)\\"]
    (script := tmp_path / "echo.py").write_text("import json, sys; print(json.dumps(sys.argv[1:]))")
    (tmp_path / folder).mkdir()
    (tmp_path / folder / "az.cmd").write_text(f'@"{sys.executable}" "{script}" %*')
    output = await run_seed_command([str(tmp_path / folder / "az"), *words], 60, 1000)
    assert json.loads(output) == words


def test_a_taken_admin_port_is_named_as_such():
    from rapid._tools.agent.server import bound

    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(rapid.BindError, match="in use"):
        bound(rapid.Endpoint(*taken.getsockname()))


@pytest.mark.parametrize(
    ("line", "alternative"),
    [
        ("bench run bootstrap --inventory hosts.ini", "one of the hosts"),
        ("bench run loss-in --nodes 3 --runs 1 --peers rapid", "virtual machine"),
        pytest.param("bench run churn --nodes 3 --runs 1 --peers rapid", "lifecycle", marks=on_windows),
        pytest.param("bench run crash --nodes 3 --runs 1 --peers memberlist", "WSL", marks=on_windows),
        pytest.param("run --name beat -- celery beat", "rapid.singleton", marks=on_windows),
    ],
)
def test_a_refusal_names_an_alternative(line, alternative, tmp_path):
    done = run_rapid(line, tmp_path, check=False)
    assert alternative in done.stdout + done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.skipif(sys.platform != "linux", reason="needs the imitation of macOS")
def test_the_imitation_lacks_what_macos_lacks():
    program = "import os, resource as r; print(os.listdir('/proc'), r.getrlimit(r.RLIMIT_NOFILE)[0])"
    assert run_python("-c", program).stdout == "[] 256\n"
    with socket.socket() as other, pytest.raises(OSError, match="assign"):
        other.bind(("127.0.0.2", 0))
