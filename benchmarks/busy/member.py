"""One process of the benchmark: a plain program with a member, an exclusive job and a load.

It prints a line when the cluster is complete, and runs the load for each line of input. Its figures are JSON.
"""

import asyncio
import json
import sys
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from benchmarks.busy.loads import Load

SIZE = 3
type Size = Callable[[], int]


@asynccontextmanager
async def join_rapid(plan: dict[str, Any], counts: Counter[str]) -> AsyncIterator[Size]:
    import rapid
    import rapid.blocking

    def notice(change: object) -> None:
        if removed := getattr(change, "removed", ()):
            counts["removals"] += len(removed)
            counts.setdefault("removed_at_ms", round(1000 * time.monotonic()))

    async def job(*_: object) -> None:
        try:
            await asyncio.Future()
        finally:
            counts["interruptions"] += 1

    def plain_job(token: object, stop: threading.Event) -> None:
        stop.wait()
        counts["interruptions"] += 1

    address, seeds = plan["address"], [plan["seed"]]
    options: dict[str, Any] = {"seeds": seeds, "settings": rapid.Settings(**plan["settings"])}
    if plan["secret"]:
        options["tls"] = rapid.TLS.from_secret(plan["secret"])
    # each member has a job of its own, and so needs its lease
    own: dict[str, Any] = {"name": address}
    own["where"] = lambda member: str(member.endpoint) == address
    if plan["load"] == "blocking":
        plain = rapid.blocking.Cluster(address, **options)  # its calls refuse to block an event loop
        await asyncio.to_thread(plain.start)
        await asyncio.to_thread(plain.subscribe, notice)
        singleton = rapid.blocking.singleton(plain, plain_job, **own)
        await asyncio.to_thread(singleton.__enter__)
        yield lambda: plain.view.size
    else:
        async with rapid.Cluster(address, **options) as cluster:
            cluster.subscribe(notice)
            async with rapid.singleton(cluster, job, **own):
                yield lambda: cluster.view.size


@asynccontextmanager
async def join_kinship(plan: dict[str, Any], counts: Counter[str]) -> AsyncIterator[Size]:
    import kinship

    async def watch() -> None:
        before = 0
        while True:
            size = len(cluster.members())
            counts["removals"] += max(0, before - size)
            before = size
            await asyncio.sleep(0.05)

    address = plan["address"]
    seeds = [] if address == plan["seed"] else [plan["seed"]]
    config = kinship.Config.lan(name=address, bind=address, keys=[b"k" * 32], seeds=seeds)
    async with kinship.Cluster(config) as cluster, asyncio.TaskGroup() as group:
        group.create_task(watch())
        yield lambda: len(cluster.members())


@asynccontextmanager
async def join_nothing(plan: dict[str, Any], counts: Counter[str]) -> AsyncIterator[Size]:
    yield lambda: SIZE


async def main(plan: dict[str, Any]) -> None:
    counts = Counter[str]()
    join = {"kinship": join_kinship, "none": join_nothing}.get(plan["system"], join_rapid)
    async with join(plan, counts) as size:
        print("listening", flush=True)
        while size() < SIZE:  # noqa: ASYNC110 - the systems share no call that waits
            await asyncio.sleep(0.05)
        print("complete", flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        counts.clear()
        while True:
            figures = await run_turn(Load(plan["seconds"], *plan["long"]), plan["load"])
            print(json.dumps({**counts, **figures}), flush=True)
            counts.clear()
            if not await asyncio.to_thread(sys.stdin.readline):
                return


async def run_turn(load: Load, name: str) -> dict[str, float]:
    load.prepare(name)
    began, cpu = time.monotonic(), time.process_time()
    await load.run(name)
    seconds = time.monotonic() - began
    figures = {"work": load.done / seconds, "cpu": (time.process_time() - cpu) / seconds}
    await asyncio.sleep(1)
    return figures | {"switch_interval": sys.getswitchinterval()}


if __name__ == "__main__":
    given = json.loads(sys.argv[1])
    sys.path.append(given["packages"])  # a peer's own environment lacks those of the loads
    if given["load"] == "uvloop":
        import uvloop

        uvloop.run(main(given))
    else:
        asyncio.run(main(given))
