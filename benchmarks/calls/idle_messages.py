"""Count the polls and connections of idle blocks of rapid.messages, in virtual time."""

import argparse
import asyncio

import rapid
from benchmarks.output import Result, record
from rapid.testing import VirtualNetwork

SETTLE = 65.0
"""Seconds after which the connections of the greetings have closed."""
WINDOW = 18.0


async def measure(network: VirtualNetwork, count: int) -> dict[str, float]:
    async def listen(cluster: rapid.Cluster) -> None:
        async with rapid.messages(cluster, "idle", lambda sender, payload: None):
            await asyncio.Future()

    first = await network.add(app=listen)
    members = [first, *await asyncio.gather(*(network.add(app=listen) for _ in range(count - 1)))]
    await asyncio.sleep(SETTLE)
    before = sum(member.stats["calls_sent"] for member in members)
    await asyncio.sleep(WINDOW)
    polls = sum(member.stats["calls_sent"] for member in members) - before
    connections = sum(member._services.require_run().calls.outbound_streams for member in members)
    return {"polls_per_second": polls / WINDOW / count, "connections": connections / count}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--members", type=int, nargs="+", default=[30, 100], help="(default: 30 100)")

    def run(count: int) -> Result:
        figures = VirtualNetwork(seed=1).run(lambda network: measure(network, count))
        return Result("idle-messages", "rapid", count, figures)

    record(map(run, parser.parse_args().members))


if __name__ == "__main__":
    main()
