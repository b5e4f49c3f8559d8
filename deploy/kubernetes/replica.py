"""The program of deployment-dns.yaml and compose.yaml: any number of replicas share exclusive shards."""

import asyncio
import json
import os
import socket
import time

import rapid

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


async def answer_probe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Show the liveness probe that the event loop runs."""
    await reader.read(4096)
    writer.write(b'HTTP/1.0 200 OK\r\n\r\n{"live": true}')
    writer.close()


async def main() -> None:
    host = os.environ.get("POD_IP") or socket.gethostbyname(socket.gethostname())
    cluster = rapid.Cluster.from_environment(listen=rapid.Endpoint(host, PORT))
    cluster.subscribe(log_change)
    probes = await asyncio.start_server(answer_probe, host, 8000)
    async with probes, cluster, rapid.shards(cluster, SHARDS, work, name="orders"):
        await asyncio.Event().wait()  # at SIGTERM the member leaves, and the process ends


if __name__ == "__main__":
    asyncio.run(main())
