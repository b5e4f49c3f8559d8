"""A block of messages that records what it is given."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

import rapid

MISSED = "missed"


class Listener:
    def __init__(self, cluster, name="topic", **options):
        self.cluster = cluster
        self.events = []
        self.gate = asyncio.Event()
        self.gate.set()
        self.peers = rapid.messages(cluster, name, self.handle, missed=self.missed, **options)

    async def handle(self, sender, payload):
        await self.gate.wait()
        if payload == b"raise":
            raise KeyError("planted")
        self.events.append(payload)
        return f"{sender.endpoint} to {self.cluster.endpoint}".encode()

    def missed(self):
        self.events.append(MISSED)

    async def __aenter__(self):
        await self.peers.__aenter__()
        return self

    async def __aexit__(self, *exception):
        await self.peers.__aexit__(*exception)


@asynccontextmanager
async def listening(clusters, **options):
    async with AsyncExitStack() as stack:
        yield [await stack.enter_async_context(Listener(cluster, **options)) for cluster in clusters]


def numbers(count, start=0, size=0):
    return [b"%d" % number + b" " * size for number in range(start, start + count)]
