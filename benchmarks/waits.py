"""Simulates a service with a host for each member, and measures how long it waits after each event.

python -m benchmarks.waits [--members 5 50] [--seeds 5] [--voters 5]

Whole members run in virtual time with the default settings, four shards each and round trips of 1 ms. CPU
time is free there, so only timers and round trips remain, and each machine gets the same figures.
"""

import argparse
import asyncio
import logging
import sys
from collections.abc import Awaitable, Callable, Iterator
from functools import partial

import rapid
from benchmarks.output import Result, record
from rapid.testing import VirtualNetwork

SHARDS_EACH = 4
ROUND_TRIP = 0.001
REST = 6.0
"""The least seconds between two events. A random time is added, to sample all phases of the timers."""


class Service:
    """The running members, and the shards on which each works."""

    def __init__(self, network: VirtualNetwork, size: int, voters: int) -> None:
        self._network, self._size, self._voters = network, size, voters
        self._shards: dict[rapid.Cluster, set[int]] = {}

    async def _serve(self, cluster: rapid.Cluster) -> None:
        async def work(shard: int, _: rapid.FencingToken) -> None:
            running.add(shard)
            try:
                await asyncio.Event().wait()
            finally:
                running.discard(shard)

        running = self._shards[cluster] = set()
        async with rapid.shards(cluster, SHARDS_EACH * self._size, work, name="work"):
            await asyncio.Event().wait()

    def _list_voters(self) -> list[rapid.Cluster]:
        return [member for member in self._shards if member.me and member.me.votes]

    def _agrees(self) -> bool:
        expected = {member.endpoint for member in self._shards}
        return all(set(member.view.endpoints) == expected for member in self._shards)

    def _works(self) -> bool:
        return sum(map(len, self._shards.values())) == SHARDS_EACH * self._size

    async def fill(self) -> None:
        """Start the missing voters and other members, and let the service come to rest."""
        voters = self._voters - len(self._list_voters())
        for count, votes in ((voters, True), (self._size - len(self._shards) - voters, False)):
            if count:
                await self._network.start(count, app=self._serve, votes=votes)
        await self._network.until(self._works)
        await asyncio.sleep(REST + 2 * self._network.random.random())

    def take_owner(self) -> rapid.Cluster:
        """Choose a member with shards, and stop counting it."""
        owner = self._network.random.choice([member for member, shards in self._shards.items() if shards])
        del self._shards[owner]
        return owner

    def take_keeper(self) -> rapid.Cluster:
        """Choose the voter that collects the leases, and stop counting it."""
        keeper = min(self._list_voters(), key=lambda voter: voter.node_id)
        del self._shards[keeper]
        return keeper

    async def measure(self, event: Awaitable[object]) -> dict[str, float]:
        """Return the seconds until the members' views are complete, and until all shards run too."""
        began, seconds, task = self._network.now, {}, asyncio.ensure_future(event)
        for name, is_done in (("view_seconds", self._agrees), ("shards_seconds", self._works)):
            async with asyncio.timeout(60):
                while not is_done():  # noqa: ASYNC110 - it samples all members
                    await asyncio.sleep(ROUND_TRIP + (self._network.now - began) / 200)
            seconds[name] = self._network.now - began
        await task
        return seconds


async def _freeze(network: VirtualNetwork, member: rapid.Cluster) -> None:
    network.suspend(member)


async def _live(size: int, voters: int, network: VirtualNetwork) -> dict[str, dict[str, float]]:
    """Take one member after the other out of a service, and replace it. Return the waits of each event."""
    network.link(latency=ROUND_TRIP / 2)
    service, power_off = Service(network, size, voters), partial(network.crash, silent=True)
    events: dict[str, Callable[[], Awaitable[object]]] = {
        "a member leaves": lambda: service.take_owner().leave(),
        "a process is killed": lambda: network.crash(service.take_owner()),
        "a host loses power": lambda: power_off(service.take_owner()),
        "the keeper's host loses power": lambda: power_off(service.take_keeper()),
        "a process freezes": lambda: _freeze(network, service.take_owner()),
    }
    waits = {}
    for name, strike in events.items():
        await service.fill()
        waits[name] = await service.measure(strike())
    return waits


def measure_all(options: argparse.Namespace) -> Iterator[Result]:
    for size in options.members:
        for seed in range(options.seeds):
            waits = VirtualNetwork(seed=seed).run(partial(_live, size, min(size, options.voters or size)))
            yield from (Result("waits", "rapid", size, seconds, name) for name, seconds in waits.items())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--members", type=int, nargs="+", default=[5, 50])
    parser.add_argument("--seeds", type=int, default=5, help="the number of random seeds")
    parser.add_argument("--voters", type=int, help="all members by default")
    logging.disable()
    record(measure_all(parser.parse_args()))
    return 0


if __name__ == "__main__":
    sys.exit(main())
