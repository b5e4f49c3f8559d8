"""An aiohttp cache that keeps two copies of each key. Each replica prints its URL, and serves any key:

python examples/cache.py 127.0.0.1:7400
python examples/cache.py 127.0.0.1:7401 127.0.0.1:7400
python examples/cache.py 127.0.0.1:7402 127.0.0.1:7400
curl --request PUT --data blue URL/colour
curl URL/colour

A replica drops a key only when the key's present owners have confirmed it, and a write returns only then.
So an acknowledged write is lost only if all its holders are killed before the repair. A replica that cannot
hand off its keys at a stop, such as the last one, exits with an error.

A write replaces the value that the owners hold. If they lack the previous write, as on the two sides of a
partition, the later one by the hosts' clocks wins. A read may miss a key, or return an old value, while the
key moves or its newest copies are unreachable.
"""

import asyncio
import json
import signal
import sys
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

from aiohttp import web
from yarl import URL

import rapid

RETRY = 0.1
"""Seconds between two attempts."""
CALL_TIMEOUT = 3
REQUEST_TIMEOUT = 10
DRAIN_TIMEOUT = 20
"""Seconds for a stop's hand-off. The supervisor's grace period must be about 10 s longer."""
BATCH_SIZE = 100_000
"""The characters of keys and values at which a batch of copies is full."""


class Entry(NamedTuple):
    """A write. Of two entries, the greater one wins."""

    written: int
    value: str


MISSING = Entry(0, "")


class DrainError(Exception):
    """A replica has stopped with keys that their owners have not confirmed."""


def ring_of(view: rapid.View) -> rapid.HashRing:
    return view.ring(role="cache", replicas=2)


def encode(*message: object) -> bytes:
    return json.dumps(message).encode()


class Cache:
    """One replica's keys, and its calls to the other replicas."""

    def __init__(self, cluster: rapid.Cluster) -> None:
        self.cluster, self.view = cluster, cluster.view
        self.peers = rapid.messages(cluster, "cache", self.answer)
        self.entries: dict[str, Entry] = {}
        self.confirmed: dict[str, set[rapid.NodeId]] = {}  # the owners that hold each entry
        self.due: set[str] = set()  # the keys that repair() must check

    async def follow(self) -> None:
        async for view in self.cluster.views():
            is_next = (view.cluster_id, view.version) == (self.view.cluster_id, self.view.version + 1)
            self.view = view
            for key, confirmed in self.confirmed.items():
                confirmed &= {owner.node_id for owner in ring_of(view).owners(key) if is_next}
            self.due.update(self.entries)

    async def repair(self) -> None:
        while True:
            missing = defaultdict(list)
            for key in sorted(self.due):
                owners = ring_of(self.view).owners(key)
                others = [owner for owner in owners if owner.endpoint != self.cluster.endpoint]
                unconfirmed = [owner for owner in others if owner.node_id not in self.confirmed[key]]
                for owner in unconfirmed:
                    missing[owner].append(key)
                if not unconfirmed:
                    self.due.remove(key)
                    if len(others) == 2:
                        del self.entries[key], self.confirmed[key]
            await asyncio.gather(*(self.send(self.view, owner, keys) for owner, keys in missing.items()))
            await asyncio.sleep(RETRY)

    async def send(self, view: rapid.View, owner: rapid.Member, keys: list[str]) -> None:
        """Copy keys to their owner in ``view``, and record its confirmations. Give up at a failure."""
        for batch in self.split(keys):
            # After another view, the owner may have dropped the batch again.
            if not await self.copy(view, owner, batch) or self.view is not view:
                return
            for key, entry in batch.items():
                if self.entries[key] == entry:  # not overwritten meanwhile
                    self.confirmed[key].add(owner.node_id)

    def is_drained(self) -> bool:
        """Return whether this replica owns no keys, and the owners have confirmed all that it holds."""
        owners = [member.endpoint for member in ring_of(self.view).members]
        return self.cluster.endpoint not in owners and not self.due and bool(owners or not self.entries)

    def split(self, keys: list[str]) -> Iterator[dict[str, Entry]]:
        batch, size = {}, 0
        for key in keys:
            batch[key] = self.entries[key]
            size += len(key) + len(batch[key].value)
            if size >= BATCH_SIZE or key == keys[-1]:
                yield batch
                batch, size = {}, 0

    async def copy(self, view: rapid.View, owner: rapid.Member, batch: dict[str, Entry]) -> bool:
        """Send entries to their owner in ``view``, and return whether it has confirmed them."""
        try:
            response = await self.peers.call(owner, encode("copy", str(view.token), batch), CALL_TIMEOUT)
        except rapid.CallError:
            return False
        return response == b"confirmed"

    def answer(self, sender: rapid.Member, request: bytes) -> bytes:
        match json.loads(request):
            case ["read", key]:
                return encode(*self.entries.get(key, MISSING))
            case ["copy", token, batch] if token == str(self.view.token):
                for key, fields in batch.items():
                    if Entry(*fields) > self.entries.get(key, MISSING):
                        self.entries[key], self.confirmed[key] = Entry(*fields), set()
                        self.due.add(key)
                return b"confirmed"
            case _:
                return b"refused"

    async def read(self, key: str, *, needs_all: bool = False) -> Entry:
        """Return the owners' newest entry. Retry until one owner answers, or all of them."""
        while True:
            owners = ring_of(self.view).owners(key)
            responses = await self.peers.gather(encode("read", key), CALL_TIMEOUT, members=owners)
            found = [Entry(*json.loads(body)) for body in responses.values() if isinstance(body, bytes)]
            if found and (len(found) == len(owners) or not needs_all):
                return max(found)
            await asyncio.sleep(RETRY)

    async def write(self, key: str, value: str) -> None:
        """Retry until all owners of one view have confirmed. A cancelled write may still take effect."""
        previous = await self.read(key, needs_all=True)
        batch = {key: Entry(max(time.time_ns(), previous.written + 1), value)}
        while True:
            copies = [self.copy(self.view, owner, batch) for owner in ring_of(self.view).owners(key)]
            if copies and all(await asyncio.gather(*copies)):
                return
            await asyncio.sleep(RETRY)


async def announce(cluster: rapid.Cluster, key: str, value: str | None) -> None:
    """Set or remove a key of the metadata. Without a quorum, the update stays pending."""
    with suppress(rapid.WaitTimeout):
        await cluster.update(set={} if value is None else {key: value}, remove=[key], timeout=1)


@asynccontextmanager
async def replicate(cluster: rapid.Cluster) -> AsyncIterator[Cache]:
    """Own keys during the block, and then hand them off, or raise :class:`DrainError`."""
    cache = Cache(cluster)
    async with cache.peers, asyncio.TaskGroup() as group:  # a failure of a task ends the replica
        tasks = [group.create_task(cache.follow()), group.create_task(cache.repair())]
        await announce(cluster, "role", "cache")
        yield cache
        with suppress(TimeoutError):
            async with asyncio.timeout(DRAIN_TIMEOUT):
                await cluster.update(remove=["role"])
                while not cache.is_drained():  # noqa: ASYNC110 - views and confirmations both end it
                    await asyncio.sleep(RETRY)
        for task in tasks:
            task.cancel()
    if cache.entries and not cache.is_drained():
        raise DrainError(f"could not hand off all keys: this replica still holds {len(cache.entries)}")


def create_app(cache: Cache) -> web.Application:
    async def handle(request: web.Request) -> web.Response:
        key, body = request.match_info["key"], await request.read()
        with suppress(TimeoutError):
            async with asyncio.timeout(REQUEST_TIMEOUT):
                if request.method == "PUT":
                    await cache.write(key, body.decode("latin-1"))  # JSON needs text; this keeps any bytes
                    return web.Response(body=body)
                if (entry := await cache.read(key)) == MISSING:
                    raise web.HTTPNotFound
                return web.Response(body=entry.value.encode("latin-1"))
        raise web.HTTPServiceUnavailable(text="the key's owners have not answered")

    app = web.Application()
    app.add_routes([web.get("/{key}", handle), web.put("/{key}", handle)])
    return app


@asynccontextmanager
async def serve(cluster: rapid.Cluster, host: str) -> AsyncIterator[URL]:
    """Serve the cache over HTTP. The metadata has the URL only while the server listens."""
    async with replicate(cluster) as cache:
        runner = web.AppRunner(create_app(cache), shutdown_timeout=2)
        await runner.setup()
        try:
            await web.TCPSite(runner, host, 0).start()
            url = URL.build(scheme="http", host=host, port=runner.addresses[0][1])
            await announce(cluster, "url", str(url))
            yield url
            await announce(cluster, "url", None)
            await asyncio.sleep(1)  # serve the clients that still have the old view
        finally:
            await runner.cleanup()


def catch_signals() -> asyncio.Event:
    """Return an event that SIGTERM or Ctrl-C sets. A second Ctrl-C interrupts the hand-off."""
    stop, loop = asyncio.Event(), asyncio.get_running_loop()
    interrupt = signal.getsignal(signal.SIGINT)

    def handle(*_: object) -> None:
        signal.signal(signal.SIGINT, interrupt)
        loop.call_soon_threadsafe(stop.set)

    signal.signal(signal.SIGINT, handle)
    signal.signal(signal.SIGTERM, handle)
    return stop


async def main(listen: str, *seeds: str) -> int:
    async with rapid.Cluster(listen, seeds=seeds) as cluster:
        stop = catch_signals()  # after the join, which has no keys to save, and before the first key arrives
        try:
            async with serve(cluster, cluster.endpoint.host) as url:
                print(f"{cluster.endpoint} serves {url}", flush=True)
                await stop.wait()
        except DrainError as problem:
            print(problem, file=sys.stderr)  # now: without a quorum, the leave may outlast the grace period
            return 1
    return 0


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    try:
        sys.exit(asyncio.run(main(*sys.argv[1:])))
    except rapid.RapidError as problem:
        sys.exit(f"{problem}")
