"""Several members of a kinship cluster in one process; see benchmarks/peers/README.md."""

import argparse
import asyncio
import sys

import kinship

from rapid._tools.bench.embedded.contract import ViewPrinter, create_parser, wait_for_release, wait_for_turn
from rapid._tools.bench.programs.kinship.agent import JOIN_RETRY, apply_event, configuration


def slow_down(config: kinship.Config, factor: float) -> kinship.Config:
    """Multiply every duration. They are the only fields that are floats."""
    usual = {name: getattr(config, name) for name in dir(config)}
    return config.replace(**{name: value * factor for name, value in usual.items() if type(value) is float})


async def join(cluster: kinship.Cluster, seed: str, pause: float) -> None:
    """Try the seed until it answers."""
    while cluster.local.name != seed:
        try:
            await cluster.join([seed])
            return
        except kinship.JoinError as problem:
            print(f"the seed has not answered, trying again: {problem}", file=sys.stderr)
            await asyncio.sleep(pause)


async def follow(cluster: kinship.Cluster, index: int, printer: ViewPrinter) -> None:
    """Report the view at the start and at each change."""
    members = {cluster.local.name}
    printer.add(index, 1)
    async for event in cluster.events():
        if apply_event(members, event, cluster):
            printer.add(index, len(members))


async def run(options: argparse.Namespace) -> None:
    configs = (configuration(address, options.raise_stream_limit) for address in options.listen)
    clusters = [await kinship.Cluster(slow_down(config, options.slow)).start() for config in configs]
    printer = ViewPrinter(len(clusters))
    await wait_for_release()

    async def join_in_turn(index: int) -> None:
        await wait_for_turn(options, index)
        await join(clusters[index], options.seed, JOIN_RETRY * options.slow)

    async with asyncio.TaskGroup() as tasks:
        for index, cluster in enumerate(clusters):
            tasks.create_task(follow(cluster, index, printer))
            tasks.create_task(join_in_turn(index))


if __name__ == "__main__":
    parser = create_parser("Several members of a kinship cluster.")
    parser.add_argument("--raise-stream-limit", action="store_true", help="as for a single member")
    asyncio.run(run(parser.parse_args()))
