"""Every block of Python in the pages runs, in order."""

from __future__ import annotations

import inspect
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.support.requirements import require

from . import contexts
from .blocks import PAGES, ROOT, Block, python
from .page_runner import ENGINES, PageRunner

WITH_CODE = [page for page in PAGES if python(page)]


def test_the_check_finds_the_pages_with_code() -> None:
    names = {str(page.relative_to(ROOT)) for page in WITH_CODE}
    assert {"README.md", "docs/tutorial.md", "docs/operations/discovery.md"} <= names


@pytest.fixture
def databases(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Closes the databases that the programs of a page leave open, as the end of a process would."""
    with ExitStack() as stack:
        connect = sqlite3.connect
        monkeypatch.setattr(
            sqlite3,
            "connect",
            lambda *args, **options: stack.enter_context(closing(connect(*args, **options))),
        )
        yield


@pytest.mark.usefixtures("databases")
@pytest.mark.parametrize("page", WITH_CODE, ids=lambda page: str(page.relative_to(ROOT)))
async def test_the_code_blocks_of_a_page_run(
    page: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if page.name == "placement.md":
        require("ortools")
    bench = PageRunner(page, tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path, str(ENGINES)])
    # a dataclass looks its module up
    monkeypatch.setitem(sys.modules, bench.module.__name__, bench.module)
    for block in python(page):
        try:
            await _run(bench, block)
        except Exception as error:
            error.add_note(
                f"the block at {block.where}; tests/repo/docs/blocks.py says how it gets a context"
            )
            raise


async def _run(bench: PageRunner, block: Block) -> None:
    async with bench.stack:
        if (name := block.said.get("context")) is not None:
            make = getattr(contexts, name, None)
            assert inspect.iscoroutinefunction(make), f"tests/repo/docs/contexts.py has no {name}"
            await make(bench)
        elif (default := contexts.OF_PAGES.get(str(block.page.relative_to(ROOT)))) is not None:
            await default(bench)
        await bench.run(block)
    if "__main__" in block.code:
        assert "run" in block.said, "it is a program: say before it  <!-- run: ARGUMENTS until TEXT -->"
        arguments, _, until = block.said["run"].partition("until ")
        await bench.run_program(block, arguments, until)
