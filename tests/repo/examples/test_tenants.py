"""The tenant service on real processes loses, repeats and refuses no write while its replicas restart."""

import asyncio
import os
import random
import sys
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path

import httpx2
import pytest

from rapid._tools.agent.fleet import AgentProcess, Fleet
from tests.real.processes.waiting import until
from tests.support import waiting

TENANTS = [f"tenant-{number}" for number in range(100)]


class Service:
    """Three replicas behind a load balancer, and the answers that its clients got."""

    def __init__(self, fleet: Fleet, client: httpx2.AsyncClient) -> None:
        self.fleet, self.client = fleet, client
        self.replicas: dict[int, AgentProcess] = {}
        self.urls: dict[int, str] = {}
        self.in_flight: Counter[int] = Counter()
        self.answers: defaultdict[str, list[int]] = defaultdict(list)
        self.errors: list[str] = []
        self.loaded = True

    async def start(self, number: int) -> None:
        """Start a replica, at its former address if it had one, and send it requests once it answers."""
        former = self.replicas.get(number)
        variables = {
            "RAPID_LISTEN": str(former) if former else "127.0.0.1:0",
            "DELAY": "2",
        }
        if self.replicas:
            variables["RAPID_SEEDS"] = " ".join(map(str, self.replicas.values()))
        command = (sys.executable, "-m", "tests.repo.examples.tenant_replica")
        replica = self.replicas[number] = await self.fleet.launch(command, environment=os.environ | variables)
        await until(self.fleet, lambda: replica.is_ready)
        url = replica.events("listening")[0]["url"]
        async with asyncio.timeout(40):
            while number not in self.urls:
                with suppress(httpx2.TransportError):
                    await self.client.get(url)
                    self.urls[number] = url
                await asyncio.sleep(0.05)

    async def stop(self, number: int) -> None:
        del self.urls[number]
        await waiting.until(lambda: not self.in_flight[number])
        self.replicas[number].terminate()
        await until(self.fleet, lambda: self.replicas[number].ended)

    async def write(self) -> None:
        while self.loaded:
            tenant, (number, url) = random.choice(TENANTS), random.choice(list(self.urls.items()))
            self.in_flight[number] += 1
            try:
                response = await self.client.post(f"{url}/tenants/{tenant}")
                self.answers[tenant].append(response.raise_for_status().json())
            except httpx2.HTTPError as error:
                self.errors.append(repr(error))
            finally:
                self.in_flight[number] -= 1
            await asyncio.sleep(0.01)


@pytest.mark.verify
@pytest.mark.timeout(600)
async def test_five_rolling_restarts_under_load() -> None:
    async with Fleet() as fleet, httpx2.AsyncClient(timeout=60, trust_env=False) as client:
        service = Service(fleet, client)
        for number in range(3):
            await service.start(number)
        async with asyncio.TaskGroup() as writers:
            for _ in range(8):
                writers.create_task(service.write())
            for number in [0, 1, 2] * 5:
                await service.stop(number)
                await service.start(number)
            service.loaded = False
        totals = {t: (await client.post(f"{service.urls[0]}/tenants/{t}?by=0")).json() for t in TENANTS}
    said = "\n".join(f"{agent}: {line}" for agent in fleet.agents for line in agent.last_words)
    print(sum(totals.values()), "writes\n", said)
    assert not service.errors
    assert sum(totals.values()) > 1000
    # a lost write gives one answer twice, and a repeated one skips an answer
    for tenant, total in totals.items():
        assert sorted(service.answers[tenant]) == list(range(1, total + 1)), tenant


def test_the_service_has_at_most_25_lines() -> None:
    root = Path(__file__).parents[3]
    source = (root / "examples" / "tenants.py").read_text(encoding="utf-8")
    assert len([line for line in source.splitlines() if line]) <= 25
