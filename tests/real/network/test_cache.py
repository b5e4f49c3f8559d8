"""5,000 keys of the cache example survive a rollout, a partition and a sickness of all, on real processes."""

import asyncio
import os
import secrets
import socket
import sys
from collections import Counter
from contextlib import asynccontextmanager, closing
from itertools import count

import pytest
from aiohttp import ClientSession, TCPConnector

from rapid._tools.bench.network import Network, between
from scripts.uv import ROOT
from tests.support.processes import Programs
from tests.support.waiting import until

pytestmark = [pytest.mark.network, pytest.mark.timeout(900)]

KEYS = [f"key{number}" for number in range(5000)]
VARIABLES = {"PYTHONPATH": str(ROOT), "RAPID_SECRET": secrets.token_hex(32)}


class Service:
    def __init__(self, programs, session):
        self.programs, self.session = programs, session
        self.replicas = {}
        """The process and the URL on each host that is not stopping."""
        self.values = {}

    async def start(self, host):
        seeds = [f"{other.address}:7400" for other in self.replicas]
        command = (sys.executable, "-m", "tests.real.network.cache_replica", f"{host.address}:7400", *seeds)
        program = self.programs.start(*host.command(*command), env=os.environ | VARIABLES)
        await until(lambda: program.output.endswith("\n"), self.programs.describe)
        self.replicas[host] = program, program.output.split()[-1]

    async def write(self, host, key, value):
        while True:
            async with self.session.put(f"{self.replicas[host][1]}/{key}", data=value) as response:
                if response.status != 503:
                    assert response.status == 200
                    self.values[key] = value
                    return

    async def read(self, host, key):
        async with self.session.get(f"{self.replicas[host][1]}/{key}") as response:
            return await response.text()

    async def read_state(self, host):
        async with self.session.get(f"{self.replicas[host][1]}/test/state") as response:
            return await response.json()

    async def wait_for(self, hosts, name, number):
        async def is_reached():
            return all([(await self.read_state(host))[name] == number for host in hosts])

        await until(is_reached, self.programs.describe, within=180, every=0.5)

    async def wait_for_two_copies(self):
        async def is_repaired():
            states = [await self.read_state(host) for host in self.replicas]
            held = Counter(item for state in states for item in state["values"].items())
            return held == dict.fromkeys(self.values.items(), 2)

        await self.wait_for(self.replicas, "ring", len(self.replicas))
        await until(is_repaired, self.programs.describe, every=0.5)

    @asynccontextmanager
    async def writing(self, host, label):
        """Overwrite one key after another during the block."""

        async def write():
            for number in count():
                await self.write(host, KEYS[number % len(KEYS)], f"{label} {number}")
                if is_over.is_set():
                    return
                await asyncio.sleep(0.02)

        is_over = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(write())
            yield
            is_over.set()


@pytest.fixture
def network(rights):
    with Network(10) as network:
        yield network


@pytest.fixture
async def service(network, tmp_path):
    def open_socket(address):
        with network.router.entered():  # the router reaches both sides of a partition
            return socket.socket(*address[:3])

    with closing(Programs(tmp_path)) as programs:
        async with ClientSession(connector=TCPConnector(limit=20, socket_factory=open_socket)) as session:
            yield Service(programs, session)


async def test_no_key_is_lost_in_a_rollout_a_partition_and_a_sickness_of_all(network, service, tmp_path):
    old, new = network.hosts[:5], network.hosts[5:]
    for host in old:
        await service.start(host)
    await asyncio.gather(*(service.write(old[0], key, key * 100) for key in KEYS))

    stopping = []

    def stop(*hosts):
        for host in hosts:
            stopping.append(service.replicas.pop(host)[0])
            stopping[-1].terminate()

    await service.start(new[0])
    async with service.writing(new[0], "rollout"):
        await service.start(new[1])
        stop(*old[:2])
        await service.start(new[2])
        stop(old[2])
        await asyncio.gather(*map(service.start, new[3:]))
        stop(*old[3:])
        assert [await program.status() for program in stopping] == 5 * [0], service.programs.describe()
    await service.wait_for_two_copies()

    async with service.writing(new[0], "partition"):
        network.drop(*between(new[:3], new[3:]))
        await service.wait_for(new[:3], "size", 3)
        await service.write(new[1], KEYS[-1], "after the eviction")
        network.heal()
        await service.wait_for(new, "ring", 5)
    await service.wait_for_two_copies()

    (tmp_path / "sick").touch()
    await service.wait_for(new, "ring", 0)
    (tmp_path / "sick").unlink()
    await service.wait_for_two_copies()
    found = await asyncio.gather(*(service.read(new[-1], key) for key in KEYS))
    assert dict(zip(KEYS, found, strict=True)) == service.values
