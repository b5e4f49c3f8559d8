"""Three chats for real servers. Each repeats every text to all clients, and says "missed" after a loss."""

import os

import rapid

DIRECTORY = os.path.abspath(os.environ.get("MEMBERS", "members"))


def sharded():
    from examples.chat import app

    return app


def socketio():
    import socketio

    from rapid.integrations.socketio import RapidManager

    manager = RapidManager(DIRECTORY, missed=lambda: sio.emit("say", "missed", ignore_queue=True))
    sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager, async_handlers=False)

    @sio.event
    async def say(sid, text):
        await sio.emit("say", text)

    return socketio.ASGIApp(sio, on_startup=manager.start, on_shutdown=manager.close)


def channels():
    from django.conf import settings

    layer = {"BACKEND": "rapid.integrations.channels.RapidChannelLayer", "CONFIG": {"directory": DIRECTORY}}
    settings.configure(CHANNEL_LAYERS={"default": layer})
    from channels.generic.websocket import AsyncWebsocketConsumer
    from channels.layers import get_channel_layer
    from channels.routing import ProtocolTypeRouter

    class Chat(AsyncWebsocketConsumer):
        groups = ("room", "rapid.missed")

        async def receive(self, text_data):
            await self.channel_layer.group_send("room", {"type": "say", "text": text_data})

        async def say(self, event):
            await self.send(event["text"])

        async def rapid_missed(self, event):
            await self.send("missed")

    return ProtocolTypeRouter({"websocket": Chat.as_asgi(), "lifespan": get_channel_layer().lifespan})


def census():
    """An ASGI application that names the processes of its view."""
    from fastapi import FastAPI

    from rapid.integrations.fastapi import CurrentCluster, lifespan

    seeds, metadata = rapid.discovery.directory(DIRECTORY), {"pid": str(os.getpid())}
    app = FastAPI(lifespan=lifespan(lambda: rapid.Cluster("127.0.0.1:0", seeds=seeds, metadata=metadata)))

    @app.get("/")
    def processes(cluster: CurrentCluster):
        return [int(one.metadata["pid"]) for one in cluster.view.members if cluster.status.is_ready]

    return app
