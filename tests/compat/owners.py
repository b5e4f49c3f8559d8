"""A member of any release that prints the owners in each of its views, as JSON, until it is killed."""

import asyncio
import json
import sys
from contextlib import asynccontextmanager

import rapid
from rapid.integrations.grpc_channel import FollowingChannel

KEYS = range(48)


async def work(shard, token):
    await asyncio.Event().wait()


@asynccontextmanager
async def describing(cluster):
    """Enter the blocks, and give a function that returns all owners in the newest view."""
    # unlike view.ring(), this ring takes all members that offer the block
    block = rapid.shards(cluster, len(KEYS), work, ring=lambda view: rapid.HashRing(view.members))
    async with block, FollowingChannel(cluster, "grpc") as channel:

        def describe():
            view = cluster.view
            ring = view.ring()
            owners = {
                "ring": [ring.owner(key) for key in KEYS],
                "leaders": [view.leader(name=str(key)) for key in KEYS],
                "shards": [block.owner(key) for key in KEYS],
                "channel": [channel._current().ring.owner(key) for key in KEYS],
            }
            named = {kind: [one and str(one.endpoint) for one in found] for kind, found in owners.items()}
            return {"version": view.version, **named} if view is cluster.view else describe()

        yield describe


async def main(seed):
    print(rapid.__version__, flush=True)
    cluster = rapid.Cluster(
        "127.0.0.1:0", seeds=[seed], metadata={"grpc": "1"}, settings=rapid.Settings.wan()
    )
    async with cluster, describing(cluster) as describe:
        async for _ in cluster.changes():
            print(json.dumps(describe()), flush=True)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
