"""An aiohttp cache whose keys move when replicas start and stop. Each replica prints its URL:

python examples/cache.py 127.0.0.1:7400
python examples/cache.py 127.0.0.1:7401 127.0.0.1:7400
curl --location --request PUT --data blue URL/colour
curl --location URL/colour

A replica publishes its role and URL only after its server listens, and withdraws them before it leaves the
cluster.

A key is missing for a moment while it moves, and is lost if its hand-off fails. A crash or an eviction loses
the keys of that replica. After a long pause, a replica may serve stale values until it learns of its
eviction.
"""

import asyncio
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from urllib.parse import quote

from aiohttp import ClientError, ClientSession, ClientTimeout, web
from yarl import URL

import rapid


def ring_of(view: rapid.View) -> rapid.HashRing:
    return view.ring(role="cache")


def locate(view: rapid.View, key: str) -> URL:
    """Return the key's URL on the replica that owns it."""
    url = ring_of(view).owner(key).metadata["url"]
    return URL(f"{url}/{quote(key, safe='')}?version={view.version}", encoded=True)


class Cache:
    def __init__(self, cluster: rapid.Cluster) -> None:
        self.cluster = cluster
        self.values: dict[str, bytes] = {}
        self.is_stopping = False

    async def handle(self, request: web.Request) -> web.Response:
        key, body = request.match_info["key"], await request.read()
        if not (version := request.query.get("version", "0")).isdecimal():
            raise web.HTTPBadRequest(text="version must be a number")
        # wait for the view that locate() used; replicas with different views could redirect in a loop
        await self.cluster.wait_for(predicate=lambda view: view.version >= int(version), timeout=5)
        view = self.cluster.view
        if self.cluster.status.state is rapid.MemberState.EVICTED or not ring_of(view).members:
            raise web.HTTPServiceUnavailable
        if ring_of(view).owner(key).endpoint != self.cluster.endpoint:
            raise web.HTTPTemporaryRedirect(locate(view, key))
        if request.method == "PUT" and "If-None-Match" in request.headers:  # sent by rebalance()
            self.values.setdefault(key, body)  # a client may have written a newer value already
        elif request.method == "PUT":
            self.values[key] = body
        if key not in self.values:
            raise web.HTTPNotFound
        return web.Response(body=self.values[key])

    async def rebalance(self, session: ClientSession) -> None:
        """Send each lost key to its new owner. During a shutdown, return when all keys have moved."""
        async for change in self.cluster.ring_changes(lambda: list(self.values), ring=ring_of):
            lost = {key: self.values.pop(key) for key in change.lost}
            if not change.ring.members:  # this replica was evicted, or no replica is left
                lost.clear()
            for key, value in lost.items():
                try:
                    async with session.put(
                        locate(change.view, key), data=value, headers={"If-None-Match": "*"}
                    ):
                        pass
                except (ClientError, TimeoutError) as problem:
                    print(f"dropped {key!r}: {problem!r}", file=sys.stderr)
            if self.is_stopping and all(m.endpoint != self.cluster.endpoint for m in change.ring.members):
                return


@asynccontextmanager
async def serve(cluster: rapid.Cluster, host: str) -> AsyncIterator[URL]:
    """Serve the cache over HTTP, and hand off its keys on exit."""
    cache, app = Cache(cluster), web.Application()
    app.add_routes([web.get("/{key}", cache.handle), web.put("/{key}", cache.handle)])
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        await web.TCPSite(runner, host, 0).start()
        url = URL.build(scheme="http", host=host, port=runner.addresses[0][1])
        session = ClientSession(timeout=ClientTimeout(5), raise_for_status=True)
        async with session, asyncio.TaskGroup() as tasks:  # a failure of the task ends the replica
            rebalancing = tasks.create_task(cache.rebalance(session))
            await cluster.update(set={"role": "cache", "url": str(url)})
            yield url
            # on shutdown, withdraw the role and wait until the keys have moved
            cache.is_stopping = True
            with suppress(TimeoutError, rapid.RapidError):  # without a quorum, the keys cannot move
                async with asyncio.timeout(20):
                    await cluster.update(remove=["role", "url"])
                    await rebalancing
                    await asyncio.sleep(1)  # redirect the clients that still have the old view
            rebalancing.cancel()
    finally:
        await runner.cleanup()


async def main(listen: str, *seeds: str) -> None:
    async with rapid.Cluster(listen, seeds=seeds) as cluster, serve(cluster, cluster.endpoint.host) as url:
        stop, loop = asyncio.Event(), asyncio.get_running_loop()
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda *_: loop.call_soon_threadsafe(stop.set))
        print(f"{cluster.endpoint} serves {url}", flush=True)
        await stop.wait()


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    try:
        asyncio.run(main(*sys.argv[1:]))
    except rapid.RapidError as problem:
        sys.exit(f"{problem}")
