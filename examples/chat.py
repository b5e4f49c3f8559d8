"""A chat with rooms, on any number of workers: ``uvicorn examples.chat:app --workers 4``."""

import asyncio

from fastapi import FastAPI, WebSocket

from rapid import Cluster, discovery
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import lifespan

rooms: dict[str, set[WebSocket]] = {}
app = FastAPI(lifespan=lifespan(lambda: Cluster("127.0.0.1:0", seeds=discovery.directory("members"))))
app.add_middleware(ShardMiddleware, key="/rooms/{room}")


@app.websocket("/rooms/{room}")
async def chat(socket: WebSocket, room: str) -> None:
    await socket.accept()
    rooms.setdefault(room, set()).add(socket)
    try:
        async for text in socket.iter_text():
            await asyncio.gather(*(one.send_text(text) for one in rooms[room]), return_exceptions=True)
    finally:
        rooms[room].remove(socket)
