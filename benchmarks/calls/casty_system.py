"""casty for the comparison: one node hosts an actor, and a client asks it."""

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from casty import ActorSystem, Askable, Client, Cluster, Context, actor

from benchmarks.calls.systems import Call


@dataclass(frozen=True)
class Echo(Askable[bytes]):  # type: ignore[misc]  # casty is installed only for this benchmark
    payload: bytes


@actor(initial=0)  # type: ignore[untyped-decorator]  # casty is untyped
async def echo(context: Context[int, Echo]) -> None:
    async for message in context.inbox:
        message.reply_to.tell(message.payload)


@asynccontextmanager
async def serve_casty() -> AsyncIterator[str]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    async with ActorSystem(cluster=Cluster(bind=address)):
        yield address


@asynccontextmanager
async def call_casty(address: str) -> AsyncIterator[Call]:
    async with Client(seeds=(address,)) as client:
        reference = client.ref(echo, "only")
        yield lambda payload: reference.ask(Echo(payload))
