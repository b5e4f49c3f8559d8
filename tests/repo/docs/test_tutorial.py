"""The tutorial's program, run as a reader would, prints what the page shows."""

import asyncio
import os
import re
import secrets
import shlex
import signal
import sys
from asyncio.subprocess import DEVNULL, PIPE, STDOUT, Process
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.ports import free_endpoints

from .blocks import ROOT, blocks, commands, python
from .page_runner import ADDRESS, PageRunner

PAGE = ROOT / "docs" / "tutorial.md"


class Terminal:
    """One process, and what it has printed."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self.printed: list[str] = []

    async def until(self, line: str) -> None:
        assert self.process.stdout is not None
        while line not in self.printed:
            said = await self.process.stdout.readline()
            assert said, f"it ended without {line!r}, and printed {self.printed}"
            self.printed.append(said.decode().rstrip("\n"))

    async def until_it_is_in(self) -> None:
        while not any("view" in line for line in self.printed):
            assert self.process.stdout is not None
            self.printed.append((await self.process.stdout.readline()).decode())


async def _open(stack: AsyncExitStack, here: Path, command: str, **variables: str) -> Terminal:
    program, *arguments = shlex.split(command.removesuffix("&"))
    run = [sys.executable, "-m", "rapid"] if program == "rapid" else [sys.executable]
    process = await asyncio.create_subprocess_exec(
        *run,
        *arguments,
        cwd=here,
        stdin=DEVNULL,
        stdout=PIPE,
        stderr=STDOUT,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTHONUNBUFFERED": "1", **variables},
    )

    async def end() -> None:
        if process.returncode is None:
            process.kill()
        await process.wait()

    stack.push_async_callback(end)
    return Terminal(process)


async def test_the_tutorials_program_prints_the_views_that_the_page_shows(tmp_path: Path) -> None:
    bench = PageRunner(PAGE, tmp_path)
    program = python(PAGE)[0]
    (tmp_path / "watch.py").write_text(program.code)
    # views are printed sorted, so these have to sort as the page's do
    text = PAGE.read_text(encoding="utf-8")
    said = sorted(set(ADDRESS.findall(text)))
    free = sorted((bench.address(one) for one in said), key=lambda one: int(one.rpartition(":")[2]))
    assert len({len(one) for one in free}) == 1, "ports of as many digits sort as numbers do"
    bench.renamed(dict(zip(said, free, strict=True)))

    views = list(dict.fromkeys(re.findall(r"^view \d: .*", bench.moved_keys(text), re.MULTILINE)))
    assert len(views) == 6
    lines = [bench.moved_keys(line) for _, line in commands(PAGE)]
    watching = [line for line in lines if line.startswith("python watch.py")]
    joining, again = (line for line in lines if line.startswith("rapid agent"))
    async with asyncio.timeout(50), AsyncExitStack() as stack:
        first = await _open(stack, tmp_path, watching[0])
        await first.until(views[0])
        second = await _open(stack, tmp_path, watching[1])
        await second.until(views[1])
        third = await _open(stack, tmp_path, joining)
        await third.until_it_is_in()
        for one in (first, second):
            await one.until(views[2])
        third.process.send_signal(signal.SIGINT)
        for one in (first, second):
            await one.until(views[3])
        assert await third.process.wait() == 0
        third = await _open(stack, tmp_path, again)
        await third.until_it_is_in()
        for one in (first, second):
            await one.until(views[4])
        assert "kill -9 $!" in lines
        third.process.kill()
        for one in (first, second):
            await one.until(views[5])
        assert first.printed == views
        assert second.printed == views[1:]


def test_the_tutorials_program_has_ten_lines() -> None:
    program = python(PAGE)[0]
    lines = [line for line in program.code.splitlines() if line.strip()]
    assert len(lines) == 10
    assert "ten lines" in PAGE.read_text(encoding="utf-8")
    assert not [block for block in blocks(PAGE) if block.language == ""]


def test_the_service_and_its_client_stay_short() -> None:
    _, service, client = (block.code.splitlines() for block in python(PAGE))
    assert len([line for line in service if line]) <= 30
    assert len([line for line in client if line]) <= 17


@pytest.mark.slow
async def test_the_client_counts_on_after_a_replica_of_the_service_has_stopped(tmp_path: Path) -> None:
    for name, block in zip(("service.py", "client.py"), python(PAGE)[1:], strict=True):
        (tmp_path / name).write_text(block.code)
    addresses = free_endpoints(6)
    seeds, servers = addresses[:3], addresses[3:]
    shared = {"RAPID_SEEDS": ",".join(seeds), "RAPID_SECRET": secrets.token_hex(32)}

    async def count() -> list[bytes]:
        client = await _open(stack, tmp_path, "python client.py", **shared)
        printed, _ = await client.process.communicate()
        assert client.process.returncode == 0, printed
        return [line for line in printed.splitlines() if line.isdigit()]

    async with asyncio.timeout(140), AsyncExitStack() as stack:
        replicas = {}
        for seed, server in zip(seeds, servers, strict=True):
            command = f"python -m uvicorn service:app --port {server.rpartition(':')[2]}"
            own = {"RAPID_LISTEN": seed, "RAPID_METADATA": f"url=http://{server}"}
            replicas[server] = await _open(stack, tmp_path, command, **shared, **own)
        for server, replica in replicas.items():
            await replica.until(f"INFO:     Uvicorn running on http://{server} (Press CTRL+C to quit)")
        assert await count() == [b"1", b"2", b"3"]
        first = replicas[servers[0]].process
        first.terminate()
        await first.wait()
        assert await count() == [b"4", b"5", b"6"]
