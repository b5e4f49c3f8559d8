"""The tutorial's program, run as a reader would, prints what the page shows."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import signal
import sys
from asyncio.subprocess import DEVNULL, PIPE, STDOUT, Process
from contextlib import AsyncExitStack
from pathlib import Path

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


async def _open(stack: AsyncExitStack, here: Path, command: str) -> Terminal:
    program, *arguments = shlex.split(command.removesuffix("&"))
    run = [sys.executable, "-m", "rapid"] if program == "rapid" else [sys.executable]
    process = await asyncio.create_subprocess_exec(
        *run,
        *arguments,
        cwd=here,
        stdin=DEVNULL,
        stdout=PIPE,
        stderr=STDOUT,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTHONUNBUFFERED": "1"},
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


async def test_the_workers_compress_a_file_also_after_one_has_stopped(tmp_path: Path) -> None:
    (tmp_path / "worker.py").write_text(python(PAGE)[1].code)
    (inbox := tmp_path / "inbox").mkdir()
    async with asyncio.timeout(50), AsyncExitStack() as stack:
        first = await _open(stack, tmp_path, "python worker.py")
        for shard in range(6):
            await first.until(f"took shard {shard}")
        second = await _open(stack, tmp_path, "python worker.py")
        assert second.process.stdout is not None
        assert (await second.process.stdout.readline()).startswith(b"took shard")
        first.process.send_signal(signal.SIGINT)
        assert await first.process.wait() == 0
        (tmp_path / "a.log").write_text("hello")
        (tmp_path / "a.log").rename(inbox / "a.log")
        await second.until("compressed a.log")
    assert [path.name for path in inbox.iterdir()] == ["a.log.gz"]
