"""The program of deployment.yaml and compose.yaml: any number of replicas share exclusive shards."""

import asyncio
import json
import os
import socket
import time

import rapid
from rapid import discovery

SHARDS = [f"shard-{number}" for number in range(8)]
PORT = 7400


def log(event: str, **fields: object) -> None:
    print(json.dumps({"t": time.time(), "event": event, **fields}), flush=True)


def log_change(change: rapid.Change) -> None:
    match change:
        case rapid.ViewChange(view) | rapid.ViewGap(view):
            log("view", cluster_id=view.cluster_id, version=view.version, size=view.size)
        case rapid.VotersDropped(voters=voters):
            log("recovered", without=[str(voter) for voter in voters])


async def work(shard: str, token: rapid.FencingToken) -> None:
    log("started", shard=shard, token=str(token))
    try:
        await asyncio.Event().wait()  # replace this with the work on one shard
    finally:
        log("stopped", shard=shard, token=str(token))


async def main() -> None:
    cluster = rapid.Cluster(
        rapid.Endpoint(os.environ.get("POD_IP") or socket.gethostbyname(socket.gethostname()), PORT),
        seeds=discovery.witness(discovery.dns(os.environ["REPLICAS"], PORT)),
        cluster_name=os.environ["CLUSTER_NAME"],
        tls=rapid.TLS.from_environment(),
    )
    cluster.subscribe(log_change)
    async with cluster, rapid.shards(cluster, SHARDS, work):
        await asyncio.Event().wait()  # at SIGTERM the member leaves, and the process ends


if __name__ == "__main__":
    asyncio.run(main())
