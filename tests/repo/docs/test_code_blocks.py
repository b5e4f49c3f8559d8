"""Every block of Python in the pages runs, in order."""

import inspect
import sqlite3
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from . import contexts
from .blocks import PAGES, ROOT, Block, python
from .page_runner import ENGINES, PageRunner

WITH_CODE = [page for page in PAGES if python(page)]


def test_the_check_finds_the_pages_with_code() -> None:
    names = {str(page.relative_to(ROOT)) for page in WITH_CODE}
    assert {"README.md", "docs/tutorial.md", "docs/operations/discovery.md"} <= names


@pytest.mark.parametrize("page", WITH_CODE, ids=lambda page: str(page.relative_to(ROOT)))
async def test_the_code_blocks_of_a_page_run(page: Path, tmp_path: Path) -> None:
    await run_page(page.relative_to(ROOT).as_posix(), python(page), contexts, tmp_path)


async def run_page(page: str, programs: list[Block], contexts: Any, folder: Path) -> None:
    """Run the blocks of a page in this folder, each in the context that it names."""
    bench, connect = PageRunner(Path(page), folder), sqlite3.connect
    with pytest.MonkeyPatch.context() as patch, ExitStack() as databases:
        # the programs leave their databases to the end of the process
        patch.setattr(
            sqlite3, "connect", lambda *args, **more: databases.enter_context(closing(connect(*args, **more)))
        )
        patch.chdir(folder)
        patch.setattr(sys, "path", [*sys.path, str(ENGINES)])
        # a dataclass looks its module up
        patch.setitem(sys.modules, bench.module.__name__, bench.module)
        for block in programs:
            try:
                await _run(bench, page, block, contexts)
            except Exception as error:
                error.add_note(f"the block at {block.where}; tests/repo/docs/blocks.py explains contexts")
                raise


async def _run(bench: PageRunner, page: str, block: Block, contexts: Any) -> None:
    async with bench.stack:
        if (name := block.said.get("context")) is not None:
            make = getattr(contexts, name, None)
            assert inspect.iscoroutinefunction(make), f"tests/repo/docs/contexts.py has no {name}"
            await make(bench)
        elif (default := contexts.OF_PAGES.get(page)) is not None:
            await default(bench)
        await bench.run(block)
    if "__main__" in block.code:
        assert "run" in block.said, "it is a program: say before it  <!-- run: ARGUMENTS until TEXT -->"
        if block.said["run"].startswith("by "):
            assert Path(__file__).with_name(block.said["run"].removeprefix("by ")).exists()
            return
        arguments, _, until = block.said["run"].partition("until ")
        await bench.run_program(block, arguments, until)
