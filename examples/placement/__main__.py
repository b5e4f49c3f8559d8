"""Shards that follow the members. Run this from a checkout, with the extra `declarative`.

Start three members, each with its own address and then the same seeds. On loopback, a single one needs none:

python -m examples.placement /tmp/placement.sqlite 127.0.0.1:7400 127.0.0.1:7400 127.0.0.1:7401 127.0.0.1:7402
"""

import asyncio
import sys

import rapid

try:
    from examples.placement.member import working
    from examples.placement.tables import create
except rapid.MissingExtraError as missing:
    sys.exit(f"{missing}")

SHARDS = [(f"{tenant}{number}", 5 + number) for tenant in "abc" for number in range(4)]


async def main(path: str, listen: str, *seeds: str) -> None:
    create(path, SHARDS)

    async def work(shard: str, token: rapid.FencingToken) -> None:
        print(f"{shard} is mine as of view {token.version}", flush=True)
        await asyncio.Event().wait()

    async with rapid.Cluster(listen, seeds=seeds, metadata={"capacity": "120"}) as cluster:
        print(f"I am {cluster.endpoint}; Ctrl-C to leave", flush=True)
        try:
            async with working(cluster, path, work):
                await asyncio.Event().wait()
        except asyncio.CancelledError:
            await cluster.leave()  # Ctrl-C: have the shards placed elsewhere at once
            raise


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    try:
        asyncio.run(main(*sys.argv[1:]))
    except KeyboardInterrupt:
        pass
    except rapid.RapidError as problem:
        sys.exit(f"{problem}")
