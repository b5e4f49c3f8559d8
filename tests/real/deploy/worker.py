"""A member with exclusive work and a metrics endpoint, for test_prometheus.py: worker.py SEED.

It runs one job, and offers a second that no member is eligible for. The first job ignores its cancellation
for a whole lease, so it overruns when the quorum is lost.
"""

import asyncio
import sys

from prometheus_client import CollectorRegistry, start_http_server

import rapid
from rapid.integrations.prometheus import ClusterCollector


async def main(seed: str) -> None:
    async def work(token: rapid.FencingToken) -> None:
        print("working", flush=True)
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(rapid.Settings.lan().lease)

    registry = CollectorRegistry()
    server, _ = start_http_server(0, "127.0.0.1", registry)
    metadata = {"metrics": str(server.server_port), "role": "worker"}
    cluster = rapid.Cluster("127.0.0.1:0", seeds=[seed], votes=False, metadata=metadata)
    registry.register(ClusterCollector(cluster))
    async with (
        cluster,
        rapid.singleton(cluster, work, name="report", role="worker"),
        rapid.singleton(cluster, work, name="orphan", role="nobody"),
    ):
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
