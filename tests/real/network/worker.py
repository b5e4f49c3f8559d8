"""A plain program with exclusive work that logs each step.

The argument is a JSON object with the arguments of ``rapid.Cluster``. SIGTERM ends the program in order.
"""

import asyncio
import itertools
import json
import logging
import os
import signal
import sys
import time
from contextlib import nullcontext
from pathlib import Path

import rapid

SHARDS = [f"shard-{number}" for number in range(12)]
SINGLETON = "singleton"
ITEMS = [SINGLETON, *SHARDS]
PAUSE = 0.05
"""Seconds between two steps."""
GAVE_UP = 3
"""The exit status of a worker that found no cluster to join."""
_terms = itertools.count()


def record(kind, **fields):
    # all processes of a machine share this clock, and one write is never split
    os.write(1, json.dumps({"t": time.monotonic(), "kind": kind, **fields}).encode() + b"\n")


def add_clock(entry):
    entry.clock = time.monotonic()
    return True


async def work(item, token):
    term = next(_terms)
    while True:
        record("step", item=item, term=term, token=str(token))
        await asyncio.sleep(PAUSE)


async def main(options, further_work=lambda cluster: nullcontext()):
    def changed(change):
        if isinstance(change, rapid.ViewChange | rapid.ViewGap):
            view = change.view
            record(
                "view",
                cluster=view.cluster_id,
                version=view.version,
                members={str(member.endpoint): str(member.node_id) for member in view.members},
                me=str(cluster.node_id),
            )
        else:
            record(type(change).__name__, text=repr(change))

    cluster = rapid.Cluster(**{"tls": False} | options)
    cluster.subscribe(changed)
    record("bound", endpoint=str(await cluster.bind()), library=str(Path(rapid.__file__).parents[1]))
    async with (
        cluster,
        rapid.shards(cluster, SHARDS, work, name=""),
        rapid.singleton(
            cluster, lambda token: work(SINGLETON, token), name="", exclusive=True
        ),  # not 0.12's default
        further_work(cluster),
    ):
        ending = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, ending.set)
        await ending.wait()


def run(program):
    logging.basicConfig(level=logging.INFO, format="%(clock).3f %(levelname)s %(message)s")
    logging.root.handlers[0].addFilter(add_clock)
    try:
        asyncio.run(program(json.loads(sys.argv[1])))
    except rapid.JoinError as error:
        record("gave up", text=str(error))
        sys.exit(GAVE_UP)


if __name__ == "__main__":
    run(main)
