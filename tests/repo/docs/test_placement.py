"""The placement page's service works as the page says."""

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest

import rapid

from .programs import defined_by


async def test_the_service_runs_every_placed_shard(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    page = defined_by("guides/placement.md", "Model(db", "Placed(")
    page["db"].close()
    started: asyncio.Queue[str] = asyncio.Queue()

    async def work(shard: str, token: rapid.FencingToken) -> None:
        started.put_nowait(shard)

    async with rapid.Cluster("127.0.0.1:0", settings=rapid.Settings.local()) as cluster:
        serving = asyncio.create_task(page["serve"](cluster, str(tmp_path / "shared.sqlite"), work))
        waiting = {"s1", "s2", "s3"}
        while waiting:
            waiting.discard(await started.get())
        serving.cancel()
        with suppress(asyncio.CancelledError):
            await serving
