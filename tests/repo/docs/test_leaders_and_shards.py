"""The programs of the guide on leaders and sharding work as it says."""

from __future__ import annotations

import asyncio
import re
import sqlite3
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import rapid
from rapid import FencingToken
from rapid.testing import VirtualNetwork, virtual
from tests.features.work.fakes import CLUSTER, OTHER, token
from tests.support.waiting import until

from .programs import defined_by


@pytest.fixture(scope="module")
def guide() -> dict[str, Any]:
    return {
        **defined_by("leaders-and-shards.md", "import asyncio", "async def report"),
        **defined_by("fencing.md", "class Store"),
        **defined_by("shard-state.md", "async def add", "async def load"),
    }


@virtual
async def test_the_guides_program_reports_on_one_member(
    network: VirtualNetwork, guide: dict[str, Any], capsys: pytest.CaptureFixture[str]
) -> None:
    program = asyncio.create_task(guide["lead"](network.address()))
    said = ""

    def has_reported() -> bool:
        nonlocal said
        said += capsys.readouterr().out
        return "reporting, as of" in said

    await until(has_reported)
    reported = re.search("reporting, as of (.*)", said)
    assert reported is not None
    assert FencingToken.parse(reported[1]).version == 2, "the view that has the offer"
    program.cancel()
    with pytest.raises(asyncio.CancelledError):
        await program


def test_the_guides_store_rejects_old_tokens_and_those_of_other_clusters(
    guide: dict[str, Any], tmp_path: Path
) -> None:
    store = guide["Store"](str(tmp_path / "db"), CLUSTER)

    def rows() -> list[tuple[str, str]]:
        return store._db.execute("SELECT * FROM rows").fetchall()  # type: ignore[no-any-return]  # the guide's

    store.write(token(3), "k", "three")
    store.write(token(3), "k", "three again")
    store.write(token(5), "k", "five")
    for old in (token(4), token(6, OTHER)):
        with pytest.raises(PermissionError):
            store.write(old, "k", "late")
        assert rows() == [("k", "five")]
    store.adopt(token(6, OTHER))
    store.write(token(6, OTHER), "k", "six")
    with pytest.raises(PermissionError):
        store.write(token(7), "k", "from the old cluster")
    assert rows() == [("k", "six")]
    store._db.close()


@virtual
async def test_the_guides_counter_answers_calls_and_loads_from_a_database(
    network: VirtualNetwork, guide: dict[str, Any]
) -> None:
    db = sqlite3.connect(":memory:")
    db.executescript("CREATE TABLE counts (shard, fence, value); INSERT INTO counts VALUES (0, 0, 41)")
    async with rapid.Cluster(network.address(), settings=rapid.Settings.local()) as cluster:
        assert await guide["count"](cluster, "ann") == 1
        restore = partial(guide["load"], cluster, db)
        async with rapid.shards(cluster, 1, handle=guide["add"], restore=restore) as block:
            assert await block.call(0, b"1", timeout=30) == b"42"
    assert db.execute("SELECT fence FROM counts").fetchone() > (1,)
    db.close()
