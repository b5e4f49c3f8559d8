"""Replicas divide a list of targets that changes. Edit the file, one target on each line, while they run.

Start three, each with its own address and then the same seeds. On loopback, a single one needs none:

python examples/scraper.py targets.txt 127.0.0.1:7400 127.0.0.1:7400 127.0.0.1:7401 127.0.0.1:7402
"""

import asyncio
import sys
from collections.abc import Callable, Coroutine, Iterable
from pathlib import Path

import rapid

type Scrape = Callable[[str], Coroutine[None, None, None]]


def find_owned(cluster: rapid.Cluster, targets: Iterable[str]) -> set[str]:
    ring = cluster.view.ring(role="scraper")
    if not cluster.lease.valid or not ring.members:
        return set()
    return {target for target in targets if ring.owner(target).node_id == cluster.node_id}


async def divide(cluster: rapid.Cluster, list_targets: Callable[[], Iterable[str]], scrape: Scrape) -> None:
    tasks: dict[str, asyncio.Task[None]] = {}
    with cluster.lease:
        async with asyncio.TaskGroup() as group:
            while True:
                owned = find_owned(cluster, list_targets())
                for target in sorted(tasks.keys() - owned):
                    tasks.pop(target).cancel()
                for target in sorted(owned - tasks.keys()):
                    tasks[target] = group.create_task(scrape(target))
                await asyncio.sleep(1)


async def scrape(target: str) -> None:
    print("started", target, flush=True)
    try:
        await asyncio.Event().wait()  # fetch the target in a loop
    finally:
        print("stopped", target, flush=True)


async def main(file: str, listen: str, *seeds: str) -> None:
    def list_targets() -> list[str]:
        return Path(file).read_text(encoding="utf-8").split()

    metadata = {"role": "scraper"}
    async with rapid.Cluster(listen, seeds=seeds, cluster_name="scrapers", metadata=metadata) as cluster:
        await divide(cluster, list_targets, scrape)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    try:
        asyncio.run(main(*sys.argv[1:]))
    except (rapid.RapidError, KeyboardInterrupt) as error:
        sys.exit(str(error) or "interrupted")
