"""A program whose shards count their calls, beside a schedule.

The argument is a JSON object with the arguments of ``rapid.Cluster``. Its ``secret`` and ``witness`` are
paths of files. SIGTERM ends the program in order.
"""

import asyncio
import itertools
import json
import logging
import os
import signal
import sys
import time
from pathlib import Path

import rapid

SHARDS = [f"shard-{number}" for number in range(60)]
PERIOD = 2
"""Seconds between two ticks."""
PAUSE = 0.02
"""Seconds between two calls of one member."""
WITNESS_WAIT = 20
"""Seconds: the shortest that the lease of ``serving_worker.py`` allows."""
PADDING = {SHARDS[0]: b" " * 2_500_000}
"""One shard's requests and responses take several frames, whose sizes differ between releases."""


def record(kind, **fields):
    # all processes of a machine share this clock, and one write is never split
    os.write(1, json.dumps({"t": time.monotonic(), "kind": kind, **fields}).encode() + b"\n")


class Counters:
    def __init__(self):
        self._counts = {}

    async def restore(self, shard, state):
        self._counts[shard] = int(state or 0)

    async def save(self, shard):
        return b"%d" % self._counts[shard]

    async def handle(self, shard, payload, token):
        self._counts[shard] += 1
        record("handled", item=shard, count=self._counts[shard], caller=payload.decode().strip())
        return b"%d" % self._counts[shard] + PADDING.get(shard, b"")


async def report(tick, token):
    record("tick", tick=round(tick.timestamp()))


async def call_until(ending, block):
    for shard in itertools.cycle(SHARDS):
        if ending.is_set():
            return
        try:
            count = int(await block.call(shard, b"%d" % os.getpid() + PADDING.get(shard, b""), timeout=60))
            record("answered", item=shard, count=count)
        except rapid.CallError as error:
            record("failed", item=shard, text=repr(error))
        await asyncio.sleep(PAUSE)


async def main(options, activities):
    def changed(change):
        if isinstance(change, rapid.ViewChange | rapid.ViewGap):
            view = change.view
            members = {str(member.endpoint): str(member.node_id) for member in view.members}
            record(
                "view",
                cluster=view.cluster_id,
                version=view.version,
                members=members,
                me=str(cluster.node_id),
            )

    ending, counters = asyncio.Event(), Counters()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, ending.set)
    if secret := options.pop("secret", None):
        options["tls"] = rapid.TLS.from_secret_file(secret)
    if witness := options.pop("witness", None):
        options["seeds"] = rapid.discovery.witness(rapid.discovery.file(witness), wait=WITNESS_WAIT)
    cluster = rapid.Cluster(**options)
    cluster.subscribe(changed)
    library = str(Path(rapid.__file__).parents[1])
    record("bound", endpoint=str(await cluster.bind()), library=library, pid=os.getpid())
    functions = {"handle": counters.handle, "save": counters.save, "restore": counters.restore}
    async with (
        cluster,
        rapid.shards(cluster, SHARDS, name="counters", **functions) as block,
        rapid.schedule(cluster, report, name="report", every=PERIOD),
    ):
        await asyncio.gather(call_until(ending, block), *(each(cluster, ending) for each in activities))


def run(*activities, **options):
    """Run the member. Each activity is called with it and with an event that tells when to return."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    asyncio.run(main(json.loads(sys.argv[1]) | options, activities))


if __name__ == "__main__":
    run()
