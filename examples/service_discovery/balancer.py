"""Keep an nginx in front of those members of a cluster that serve HTTP. See README.md beside this file.

python -m examples.service_discovery.balancer 127.0.0.1:8080 127.0.0.1:7401 127.0.0.1:7402
"""

import asyncio
import signal
import sys
import tempfile
from collections.abc import Callable, Collection
from pathlib import Path

import rapid
from examples.service_discovery.nginx import Nginx, NoNginx

type Told = Callable[[Collection[str]], object]


class Balancer:
    """Reloads nginx whenever the set of backends changes."""

    def __init__(self, nginx: Nginx, told: Told) -> None:
        self._nginx = nginx
        self._told = told
        self._backends: frozenset[str] = frozenset()

    def take(self, backends: Collection[str]) -> None:
        """Set the current backends."""
        if (now := frozenset(backends)) != self._backends:
            self._backends = now
            self._nginx.show(now)
            self._told(now)


async def follow(cluster: rapid.Cluster, balancer: Balancer) -> None:
    """Give the balancer the backends of every view, until the client closes.

    Members that fail together are removed in one view, so they cause one reload.
    """
    async for view in cluster.views():
        balancer.take([member.metadata["http"] for member in view.select(role="backend")])


async def main(http: str, *seeds: str) -> None:
    task, loop = asyncio.current_task(), asyncio.get_running_loop()
    assert task is not None, "asyncio.run() has made one"
    # stop as at Ctrl-C; without a handler, nginx would outlive this process
    signal.signal(signal.SIGTERM, lambda *_: loop.call_soon_threadsafe(task.cancel))
    with tempfile.TemporaryDirectory() as directory:
        cluster = rapid.Cluster(seeds=seeds, client=True)
        async with Nginx(http, Path(directory), own_group=True) as nginx, cluster:
            await follow(cluster, Balancer(nginx, lambda found: print(f"{len(found)} backends", flush=True)))


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    try:
        asyncio.run(main(*sys.argv[1:]))
    except KeyboardInterrupt, asyncio.CancelledError:
        pass
    except (rapid.RapidError, NoNginx) as problem:
        sys.exit(f"{problem}")
