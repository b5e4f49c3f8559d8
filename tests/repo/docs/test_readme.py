"""The README's programs do what it says."""

import asyncio
import secrets
from contextlib import AsyncExitStack

import pytest

import rapid
from tests.support.ports import free_endpoints
from tests.support.processes import run_python
from tests.support.waiting import until

from .blocks import ROOT, commands, python

README = ROOT / "README.md"


def find_program(function):
    return next(block.code for block in python(README) if f"def {function}(" in block.code)


def test_the_install_begins_with_a_virtual_environment():
    """Debian's and Homebrew's Python refuse a global ``pip install``."""
    lines = (command for _, command in commands(README))
    create, activate, install, *_ = (part.split() for line in lines for part in line.split("&&"))
    assert create[:3] == ["python3", "-m", "venv"]
    assert activate[:2] == [".", f"{create[3]}/bin/activate"]
    assert install[:2] == ["pip", "install"]
    assert "httpx" in install


async def test_three_hosts_found_a_cluster_and_report_a_removal(monkeypatch):
    addresses, printed, hosts = free_endpoints(3), [], {}
    monkeypatch.setenv("RAPID_SECRET", secrets.token_hex(32))
    monkeypatch.setenv("RAPID_SEEDS", ",".join(addresses))

    async def host(address):
        names = {"rapid": rapid, "print": lambda *words: printed.append((address, *map(str, words)))}
        exec(find_program("follow"), names)
        monkeypatch.setenv("RAPID_LISTEN", address)  # read before the first await
        async with rapid.Cluster.from_environment() as cluster:
            await names["follow"](cluster)

    try:
        hosts = {address: asyncio.create_task(host(address)) for address in addresses}
        leaver, *others = addresses
        await until(lambda: {words[0] for words in printed if leaver in words} == set(addresses), within=40)
        hosts[leaver].cancel()
        await until(lambda: all((other, "joined:", "removed:", leaver) in printed for other in others))
    finally:
        for task in hosts.values():
            task.cancel()
            await asyncio.wait([task])


@pytest.mark.linux  # for the other loopback addresses
async def test_each_request_reaches_the_owner_that_is_printed(monkeypatch):
    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        reached.append(writer.get_extra_info("sockname")[0])
        writer.write(b"HTTP/1.0 200 OK\r\n\r\n")
        writer.close()

    monkeypatch.setenv("no_proxy", "*")
    reached, seeds, port = [], [], free_endpoints(1)[0].rpartition(":")[2]
    async with AsyncExitStack() as stack:
        for host in "127.0.0.1", "127.0.0.2", "127.0.0.3":
            await stack.enter_async_context(await asyncio.start_server(answer, host, port))
            member = await stack.enter_async_context(rapid.Cluster(f"{host}:0", seeds=seeds[:1]))
            seeds.append(str(member.endpoint))
        program = find_program("route").replace(":8000", f":{port}")
        done = await asyncio.to_thread(run_python, "-c", program, seeds[-1], timeout=60)
        owners = {user: member.view.ring().owner(user).endpoint for user in ("ann", "bob", "eve")}
    assert done.stdout.splitlines() == [f"{user} {at} <Response [200 OK]>" for user, at in owners.items()]
    assert reached == [at.host for at in owners.values()]
