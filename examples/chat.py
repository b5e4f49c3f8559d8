"""A chat with rooms, on any number of workers: ``uvicorn examples.chat:app --workers 4``."""

import asyncio
from typing import Any

from fastapi import FastAPI, WebSocket

from rapid import Cluster, discovery
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import lifespan

seeds = discovery.directory("~/.cache/chat-members")
app = FastAPI(lifespan=lifespan(lambda: Cluster("127.0.0.1:0", seeds=seeds, cluster_name="chat")))
app.add_middleware(ShardMiddleware, name="rooms", key="/rooms/{room}")
rooms: dict[str, dict[WebSocket, Any]] = {}  # each client, with the task that serves it


async def tell(client: WebSocket, task: asyncio.Task[None], text: str) -> None:
    try:
        async with asyncio.timeout(2):
            await client.send_text(text)
    except TimeoutError:
        task.cancel()  # drop a client that does not read, or it would hold up its room


@app.websocket("/rooms/{room}")
async def chat(socket: WebSocket, room: str) -> None:
    await socket.accept()
    clients = rooms.setdefault(room, {})
    clients[socket] = asyncio.current_task()
    try:
        async for text in socket.iter_text():
            await asyncio.gather(*(tell(*client, text) for client in clients.items()), return_exceptions=True)
    finally:
        del clients[socket]
        if not clients:
            del rooms[room]
