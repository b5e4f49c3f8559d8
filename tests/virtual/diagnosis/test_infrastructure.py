"""With slow or broken infrastructure, the log and ``rapid status`` name the cause, and no other.

A row sets up its fault and returns the arguments of ``rapid status``. ``SIGNS`` has the words of each cause,
also of those that no row has, but that a member could blame by mistake. The rows that need only members and a
network are in stories.py, and run in virtual time.
"""

import asyncio
import logging
import re
import socket
import subprocess
import sys
import time
from contextlib import AsyncExitStack, suppress
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

import rapid
from rapid import discovery
from rapid._base.log import log
from rapid._member.runtime.state_file import StateFile
from rapid._member.seeding.own_host import Listener
from rapid._member.transport import resolver
from rapid._member.transport.tls import certificates
from tests.cli import test_status
from tests.member.transport.name_server import SERVICE, name_server
from tests.member.transport.tls import test_bundles as pki
from tests.real.platforms import test_slow_refusal as windows
from tests.support.markers import slow_except
from tests.support.ports import free_port
from tests.support.processes import started
from tests.support.waiting import until
from tests.virtual.diagnosis import stories

status = test_status.status

SIGNS = {
    "name service": r"its name (was not resolved|does not resolve)",
    "provider": r"the seed provider\W",
    "dead seeds": r"seed \S+ does not answer(?!.*(its name|connection refused))",
    "closed port": r"connection refused",
    "disk": r"the disk (of the state file is|was) slow",
    "authority": r"an authority|its authorit",
    "certificate": r"its certificate (is not valid(?!.*authority)|does not name)",
    "secret": r"the secrets differ",
    "network": r"the network (failed|loses)|check the network|packet loss",
    "host": r"host is down",
    "GIL": r"\bGIL\b",
    "suspension": r"debugger|suspended",
    "another cluster": r"another cluster",
}
HASTY = rapid.Settings.local(join_attempt_timeout=0.1, join_warning=0.8, join_timeout=120)


async def wait_outside(scene, **options):
    """Start a process that cannot join, and return its address once it has said why."""
    member = rapid.Cluster("127.0.0.1:0", settings=HASTY, bootstrap_expect=1, **options)
    await member.bind()
    starting = asyncio.create_task(member.start())

    async def stop():
        await member.close()
        with suppress(rapid.RapidError):
            await starting

    scene.stack.push_async_callback(stop)
    await until(lambda: any(line.startswith("joining takes long") for line in scene.lines))
    return member.endpoint


def stop_name_server(monkeypatch):
    async def time_out(host, port):
        await asyncio.sleep(2)
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    monkeypatch.setattr(resolver, "getaddrinfo", time_out)


async def name_server_is_down(scene):
    stop_name_server(scene.monkeypatch)
    return [await wait_outside(scene, seeds=discovery.dns("shop.test", 7400))]


async def name_server_is_slow_with_certificates(scene):
    """The transport resolves these names, and not the discovery."""
    files = pki.write_files(scene.directory, pki.root(), pki.member())
    stop_name_server(scene.monkeypatch)
    # a member that listens only on loopback resolves all its seeds
    scene.monkeypatch.setattr(Listener, "locate", AsyncMock(side_effect=lambda me: Listener(me, [])))
    address = await wait_outside(scene, seeds=["node.example:7400"], tls=rapid.TLS(**files))
    await until(lambda: any(line.startswith("seeds cannot be looked up") for line in scene.lines), within=5)
    assert not any("start" in line for line in scene.lines)
    return [address, *(word for field, path in files.items() for word in (f"--tls-{field}", path))]


async def name_server_of_a_witness_goes_down(scene):
    scene.names.addresses["shop.test"] = ["127.0.0.1"]
    seeds = discovery.witness(discovery.dns("shop.test", port := free_port()), wait=4)
    member = rapid.Cluster(f"127.0.0.1:{port}", seeds=seeds, settings=HASTY)
    scene.stack.push_async_callback(member.close)
    await member.start()
    working = asyncio.Event()

    async def work(shard, token):
        working.set()
        await asyncio.Event().wait()

    await scene.stack.enter_async_context(rapid.shards(member, 1, work, name=""))
    await until(working.is_set, within=60)
    await until(lambda: not member.status.work_blocked)
    scene.lines.clear()  # a new cluster has waited for its witness
    stop_name_server(scene.monkeypatch)
    await until(lambda: member.status.work_blocked)
    return [member.endpoint]


async def registry_is_down(scene):
    server = await scene.stack.enter_async_context(name_server())
    server.is_down = True
    return [await wait_outside(scene, seeds=discovery.srv(SERVICE, resolver=server.resolver))]


async def registry_lacks_the_address_of_a_target(scene):
    server = await scene.stack.enter_async_context(name_server())
    server.records[SERVICE, "SRV"] = ["1 1 7400 gone.node.test."]
    return [await wait_outside(scene, seeds=discovery.srv(SERVICE, resolver=server.resolver))]


async def all_seeds_are_dead(scene):
    mute = [scene.stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(8)]
    return [await wait_outside(scene, seeds=[rapid.Endpoint(*one.getsockname()) for one in mute])]


async def join_under(scene, authority):
    """Fail a handshake between two processes that have loaded their files while those were valid."""
    files = pki.write_files(scene.directory, authority, pki.member())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(certificates, "names_in", lambda *_: (True, [], ["127.0.0.1"]))
        seed = rapid.Cluster("127.0.0.1:0", tls=(tls := rapid.TLS(**files)))
        await scene.stack.enter_async_context(seed)
        address = await wait_outside(scene, seeds=[seed.endpoint], tls=tls)
    return [address, *(word for field, path in files.items() for word in (f"--tls-{field}", path))]


async def authority_has_expired(scene):
    return await join_under(scene, pki.root(days=-1))


async def authority_has_ip_constraints(scene):
    return await join_under(scene, pki.root(pki.ON_ADDRESSES))


async def disk_is_slow(scene):
    """One write outlasts the lease. tests/real/processes/test_slow_disk.py delays the real fsync."""
    member = rapid.Cluster("127.0.0.1:0", state=scene.directory / "state", settings=HASTY)
    scene.stack.push_async_callback(member.close)
    await member.start()
    working, save, delays = asyncio.Event(), StateFile.save, [2.5]

    async def work(shard, token):
        working.set()
        await asyncio.Event().wait()

    def save_slowly(file, state):
        time.sleep(delays.pop() if delays else 0)
        save(file, state)

    await scene.stack.enter_async_context(rapid.shards(member, 1, work, name=""))
    await until(working.is_set, within=60)
    scene.monkeypatch.setattr(StateFile, "save", save_slowly)
    await member.update(metadata={"cause": "a write"})
    await until(lambda: any(line.startswith("exclusive work is interrupted") for line in scene.lines))
    return [member.endpoint]


async def refusals_are_as_slow_as_on_windows(scene):
    """A first seed starts, and a joiner has only a closed port as its seed. Both need their own loopback."""
    program = """
async def main():
    async with rapid.Cluster(seeds[0], seeds=seeds[:2], bootstrap_expect=1):
        await rapid.Cluster(seeds[2], seeds=seeds[3:], settings=rapid.Settings.lan(join_timeout=6)).start()
asyncio.run(main())
"""

    async def status(address, *_):  # with its default timeout
        done = await asyncio.to_thread(windows.run, "-m", "rapid", "status", address)
        return done.returncode, done.stdout

    scene.lines += (await asyncio.to_thread(windows.run, "-c", windows.START + program)).stdout.splitlines()
    scene.status = status
    return ["127.0.0.1:17404"]


ROWS = {
    name_server_is_down: "name service",
    name_server_is_slow_with_certificates: "name service",
    name_server_of_a_witness_goes_down: "name service",
    registry_is_down: "provider",
    registry_lacks_the_address_of_a_target: "name service",
    all_seeds_are_dead: "dead seeds",
    authority_has_expired: "authority",
    authority_has_ip_constraints: "authority",
    disk_is_slow: "disk",
    refusals_are_as_slow_as_on_windows: "closed port",
}


def find_causes(lines):
    return {cause for cause, sign in SIGNS.items() for line in lines if re.search(sign, line)}


@pytest.fixture
def warnings(monkeypatch):
    """The warnings and errors in the log, each as one line."""
    lines, emit = [], log._log

    def record(level, event, fields, **options):
        if level >= logging.WARNING:
            lines.append(" ".join(map(str, [event, *fields.values()])))
        emit(level, event, fields, **options)

    monkeypatch.setattr(log, "_log", record)
    return lines


@pytest.mark.parametrize("row", slow_except(ROWS, "registry_is_down"), ids=lambda row: row.__name__)
async def test_the_cause_is_named_and_no_other(row, status, warnings, names, tmp_path, monkeypatch):
    async with AsyncExitStack() as stack:
        scene = SimpleNamespace(
            stack=stack,
            lines=warnings,
            names=names,
            directory=tmp_path,
            monkeypatch=monkeypatch,
            status=status,
        )
        arguments = await row(scene)
        await until(lambda: ROWS[row] in find_causes(warnings))
        for seconds in (1, 5, 30):  # the command also waits for dead seeds, and a busy machine needs longer
            exit_status, output = await scene.status(*arguments, "--patience", 0.1, "--timeout", seconds)
            if f"No status from {arguments[0]}: no answer" not in output:
                break
        assert find_causes(warnings) == {ROWS[row]}, warnings
        assert find_causes([" ".join(output.split())]) == {ROWS[row]}, output
        assert exit_status or ROWS[row] == "disk"  # a slow write in the past is only a note
        assert ("name servers" in output) == (ROWS[row] in ("name service", "provider")), output


@pytest.mark.parametrize("hangs", [False, True])
async def test_status_blames_its_own_name_service_and_not_the_host(status, names, monkeypatch, hangs):
    if hangs:
        stop_name_server(monkeypatch)
    _, output = await status("shop.test:7400", "--timeout", 0.2)
    assert find_causes([" ".join(output.split())]) == {"name service"}, output


@pytest.mark.first_case
@pytest.mark.parametrize("story", stories.STORIES, ids=lambda story: story.__name__)
def test_a_story_names_its_cause_and_no_other(story):
    told, (right, wrong) = stories.tell(story), stories.STORIES[story]
    for sign in right:
        assert any(re.search(sign, line) for line in told), (sign, told)
    assert not [line for line in told if re.search(wrong, line)]


FORKS_AND_DIES = """
import asyncio, os, signal, sys, rapid
async def main():
    async with rapid.Cluster("127.0.0.1:0") as cluster:
        if not os.fork():
            os.read(0, 1)  # until the test closes the pipe
            os._exit(0)
        print(cluster.endpoint, flush=True)
        os.kill(os.getpid(), signal.SIGKILL)
asyncio.run(main())
"""


@pytest.mark.linux
async def test_an_orphan_that_holds_the_port_is_named(status):
    with started(sys.executable, "-c", FORKS_AND_DIES, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as dead:
        address = (await asyncio.to_thread(dead.stdout.readline)).decode().strip()
        await asyncio.to_thread(dead.wait)
        with pytest.raises(rapid.BindError, match="forked child.*spawn or forkserver"):
            await rapid.Cluster(address).start()
        _, output = await status(address, "--timeout", 0.2)
        assert "forked child" in " ".join(output.split())
