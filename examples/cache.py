"""An aiohttp cache that keeps two copies of each key. Each replica prints its URL:

python examples/cache.py 127.0.0.1:7400
python examples/cache.py 127.0.0.1:7401 127.0.0.1:7400
python examples/cache.py 127.0.0.1:7402 127.0.0.1:7400
curl --location --request PUT --data blue URL/colour
curl --location URL/colour

A replica publishes its role and URL only after its server listens, and withdraws them before it leaves the
cluster.

Both owners of a key serve reads. The first takes the writes, and copies each to the second. Of two copies,
the later write by the hosts' clocks wins. A key may be missing for a moment while it moves, and is lost if
both owners fail before its repair. A copy that fails is not repeated, so that owner lacks the key or serves
its old value. After a long pause, a replica may serve stale values until it learns of its eviction.
"""

import asyncio
import signal
import sys
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple
from urllib.parse import quote

from aiohttp import ClientError, ClientSession, ClientTimeout, web
from yarl import URL

import rapid


class Entry(NamedTuple):
    written: int
    value: bytes


type Copy = tuple[str, Entry, Iterable[rapid.Member]]
"""A key, its entry, and the replicas that need it."""


def ring_of(view: rapid.View) -> rapid.HashRing:
    return view.ring(role="cache", replicas=2)


def locate(view: rapid.View, member: rapid.Member, key: str) -> URL:
    """Return the key's URL on a replica, with the version of the view in which that replica owns it."""
    return URL(f"{member.metadata['url']}/{quote(key, safe='')}?version={view.version}", encoded=True)


def read_number(request: web.Request, name: str) -> int:
    if not (text := request.query.get(name, "0")).isdecimal():
        raise web.HTTPBadRequest(text=f"{name} must be a number")
    return int(text)


class Cache:
    def __init__(self, cluster: rapid.Cluster, session: ClientSession) -> None:
        self.cluster, self.session = cluster, session
        self.entries: dict[str, Entry] = {}
        self.is_stopping = False

    async def handle(self, request: web.Request) -> web.Response:
        """Serve a client's GET or PUT."""
        key, body = request.match_info["key"], await request.read()
        view = await self.catch_up(request)
        first, *others = owners = ring_of(view).owners(key)
        is_owner = any(owner.node_id == self.cluster.node_id for owner in owners)
        if request.method != "PUT" and is_owner and key in self.entries:
            return web.Response(body=self.entries[key].value)
        if first.node_id != self.cluster.node_id:
            raise web.HTTPTemporaryRedirect(locate(view, first, key))
        if request.method != "PUT":
            raise web.HTTPNotFound
        self.entries[key] = entry = Entry(time.time_ns(), body)
        await self.send(view, [(key, entry, others)])
        return web.Response(body=body)

    async def accept(self, request: web.Request) -> web.Response:
        """Store another replica's copy."""
        key, entry = request.match_info["key"], Entry(read_number(request, "written"), await request.read())
        view = await self.catch_up(request)
        owners = ring_of(view).owners(key)
        others = [owner for owner in owners if owner.node_id != self.cluster.node_id]
        if len(others) < len(owners):
            self.entries[key] = max(entry, self.entries.get(key, entry))
        if read_number(request, "version") < view.version:  # too late for repair(), so pass it on
            await self.send(view, [(key, entry, others)])
        return web.Response()

    async def catch_up(self, request: web.Request) -> rapid.View:
        """Wait for the view that locate() used; replicas with different views could redirect in a loop."""
        version = read_number(request, "version")
        await self.cluster.wait_for(predicate=lambda view: view.version >= version, timeout=5)
        view = self.cluster.view
        if self.cluster.status.state is rapid.MemberState.EVICTED or not ring_of(view).members:
            raise web.HTTPServiceUnavailable
        return view

    async def send(self, view: rapid.View, copies: Iterable[Copy]) -> None:
        for key, entry, members in copies:
            for member in members:
                if member not in self.cluster.view:  # it has gone meanwhile
                    continue
                url = locate(view, member, key).update_query(written=entry.written)
                try:
                    async with self.session.post(url, data=entry.value):
                        pass
                except (ClientError, TimeoutError) as problem:
                    print(f"could not copy {key!r}: {problem!r}", file=sys.stderr)

    async def repair(self) -> None:
        """Copy keys to their new owners. During a shutdown, return when this replica has sent its last."""
        async with asyncio.TaskGroup() as sending:
            async for change in self.cluster.ring_changes(lambda: list(self.entries), ring=ring_of):
                copies = [(key, self.entries[key], members) for key, members in change.copies.items()]
                sending.create_task(self.send(change.view, copies))
                for key in change.lost:
                    del self.entries[key]
                if self.is_stopping and all(m.node_id != self.cluster.node_id for m in change.ring.members):
                    return


@asynccontextmanager
async def serve(cluster: rapid.Cluster, host: str) -> AsyncIterator[URL]:
    """Serve the cache over HTTP, and hand off its keys on exit."""
    session = ClientSession(timeout=ClientTimeout(5), raise_for_status=True)
    cache, app = Cache(cluster, session), web.Application()
    app.router.add_get("/{key}", cache.handle)
    app.router.add_put("/{key}", cache.handle)
    app.router.add_post("/{key}", cache.accept)
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        await web.TCPSite(runner, host, 0).start()
        url = URL.build(scheme="http", host=host, port=runner.addresses[0][1])
        async with asyncio.TaskGroup() as tasks:  # a failure of the task ends the replica
            repairing = tasks.create_task(cache.repair())
            await cluster.update(set={"role": "cache", "url": str(url)})
            yield url
            # drain: withdraw the role, and wait until the keys have moved
            cache.is_stopping = True
            with suppress(TimeoutError, rapid.RapidError):  # without a quorum, the keys cannot move
                async with asyncio.timeout(20):
                    await cluster.update(remove=["role", "url"])
                    await repairing
                    await asyncio.sleep(1)  # serve the clients and replicas that still have the old view
            repairing.cancel()
    finally:
        await runner.cleanup()
        await session.close()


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
