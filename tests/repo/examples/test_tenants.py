"""Processes of examples/tenants.py lose no count on a real PostgreSQL server."""

import asyncio
import os
import signal
import sys
from collections import defaultdict
from contextlib import AsyncExitStack, suppress
from functools import partial

import httpx
import pytest
from fastapi import HTTPException

from tests.support.ports import free_endpoints, free_ports
from tests.support.processes import ROOT, started_on_loop
from tests.support.waiting import until

from .test_invoices import database  # noqa: F401 - a fixture

pytestmark = [pytest.mark.postgres, pytest.mark.linux]


@pytest.fixture
def url(database, monkeypatch):  # noqa: F811 - the fixture
    monkeypatch.setenv("DATABASE_URL", database[0])


async def test_a_former_owners_write_is_rejected(url):
    from examples.tenants import Counter, connect

    former, owner = Counter(), Counter()
    async with connect(None) as db:
        assert [await one.add(db, "acme") for one in (former, owner, owner)] == [1, 2, 3]
        with pytest.raises(HTTPException, match="503"):
            await former.add(db, "acme")
        assert await owner.add(db, "acme") == 4


@pytest.mark.timeout(400)
async def test_the_counts_survive_a_stop_a_kill_and_a_kill_of_all(url, tmp_path):
    seeds, ports, processes, answers = free_endpoints(3), free_ports(3), {}, defaultdict(list)

    async def start(at):
        command = sys.executable, "-m", "uvicorn", "examples.tenants:app", f"--port={ports[at]}"
        given = os.environ | {"RAPID_LISTEN": seeds[at], "RAPID_SEEDS": ",".join(seeds)}
        processes[at] = await stack.enter_async_context(
            started_on_loop(*command, cwd=ROOT, env=given, stdout=log)
        )

    async def add(tenant):
        response = await http.post(f"http://127.0.0.1:{ports[0]}/tenants/{tenant}")
        if response.status_code != 503:
            answers[tenant].append(response.raise_for_status().json())
        return response.is_success

    async def is_ready(port):
        with suppress(httpx.ConnectError):
            return (await http.get(f"http://127.0.0.1:{port}/cluster/readyz")).is_success

    async def count_all():
        for port in ports:
            await until(partial(is_ready, port), within=90, every=0.3)
        await asyncio.gather(
            *(until(partial(add, one), within=90, every=0.3) for one in range(20) for _ in "ab")
        )

    async with AsyncExitStack() as stack:
        http = await stack.enter_async_context(httpx.AsyncClient(timeout=60, trust_env=False))
        log = stack.enter_context((tmp_path / "log").open("ab"))
        for at in range(3):
            await start(at)
        await count_all()
        for victims, number in (([1], signal.SIGTERM), ([2], signal.SIGKILL), ([0, 1, 2], signal.SIGKILL)):
            for at in victims:
                processes[at].send_signal(number)
            for at in victims:
                await processes[at].wait()
            for at in victims:
                await start(at)
            await count_all()
        assert [sorted(one) for one in answers.values()] == [list(range(1, 9))] * 20
        await until(lambda: "+00:00 160\n" in (tmp_path / "log").read_text(), "a report", within=60)
