"""A Django site as it is deployed: preloaded and recycled workers, Celery, forking jobs and a command."""

import asyncio
import signal
import sys
import time
from contextlib import suppress

import httpx2
import pytest

from tests.repo.docs.blocks import ROOT, python
from tests.support.ports import free_port

from .servers import Servers, listens, until

pytestmark = pytest.mark.web

CLIENTS = 6
FILES = {
    "shop/__init__.py": "",
    "shop/news.py": """
import os, time
from asgiref.sync import async_to_sync
from channels.layers import get_channel_layer

def tell(text):
    '''Send a text, and record when that began once it has returned.'''
    began = time.time()
    async_to_sync(get_channel_layer().group_send)("news", {"type": "news", "text": text})
    with open(os.path.expanduser("~/sent"), "a") as sent:
        print(text, began, file=sent)
""",
    "shop/urls.py": """
from django.http import HttpResponse
from django.urls import path
from shop.news import tell

urlpatterns = [path("tell/<text>", lambda request, text: HttpResponse(tell(text) or ""))]
""",
    "shop/asgi.py": """
import os
from django.core.asgi import get_asgi_application
from channels.generic.websocket import AsyncWebsocketConsumer
from channels.layers import get_channel_layer
from channels.routing import ProtocolTypeRouter

class News(AsyncWebsocketConsumer):
    groups = ("news", "rapid.missed")

    async def connect(self):
        await self.accept()
        await self.send(str(os.getpid()))

    async def news(self, event):
        await self.send(event["text"])

    async def rapid_missed(self, event):
        await self.send("missed")

routes = {"http": get_asgi_application(), "websocket": News.as_asgi()}
application = ProtocolTypeRouter({**routes, "lifespan": get_channel_layer().lifespan})
""",
    "shop/tasks.py": """
import itertools, os, threading, time
from celery import Celery
from celery.signals import worker_ready
from shop.news import tell

app = Celery(broker="memory://")
app.conf.broker_transport_options = {"polling_interval": 0.1}
notify = app.task(name="notify")(tell)

def enqueue():
    for number in itertools.count():
        notify.delay(f"celery-{os.getpid()}-{number}")
        time.sleep(0.2)

worker_ready.connect(lambda **_: threading.Thread(target=enqueue, daemon=True).start(), weak=False)
""",
    "shop/jobs.py": """
import itertools, os
from shop.news import tell

for number in itertools.count():
    if number == 2:  # the later jobs are forked from a process that has sent
        tell("runner-0")
    if (child := os.fork()) == 0:
        tell(f"job-{number}")
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
""",
    "shop/management/commands/announce.py": """
from django.core.management import BaseCommand
from shop.news import tell

class Command(BaseCommand):
    def add_arguments(self, parser):
        parser.add_argument("text")

    def handle(self, text, **options):
        tell(text)
""",
}
SETTINGS = """
SECRET_KEY, ALLOWED_HOSTS, INSTALLED_APPS, ROOT_URLCONF = "test", ["*"], ["shop"], "shop.urls"
"""
ORDERS = """
import fcntl, os, time
from shop import members

def order(request):
    with members.locks.hold("order:1", timeout=30), open(os.path.expanduser("~/order"), "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # raises for a second holder
        time.sleep(0.05)
    return HttpResponse()

urlpatterns.append(path("order", order))
"""


class Client:
    """One connection, with the time of each text."""

    def __init__(self, worker):
        self.worker, self.opened, self.events, self.is_open = worker, time.time(), [], True

    def untold(self, sent):
        """Return the texts since its start, or its last ``missed``, that it lacks."""
        since = max([self.opened, *(at for at, text in self.events if text == "missed")])
        return {text for text, at in sent.items() if at > since} - {text for _, text in self.events}


class Site:
    def __init__(self, servers):
        self.servers, self.port, self.clients = servers, free_port(), []
        (recipe,) = (
            one.code for one in python(ROOT / "docs/guides/fastapi.md") if "CHANNEL_LAYERS" in one.code
        )
        settings = SETTINGS + recipe.replace("/run/shop", "~/members")
        for name, code in {**FILES, "shop/settings.py": settings}.items():
            (file := servers.path / name).parent.mkdir(parents=True, exist_ok=True)
            file.write_text(code)
        (servers.path / "sent").touch()

    def start(self, *arguments, folder="."):
        variables = (
            "DJANGO_SETTINGS_MODULE=shop.settings",
            f"PYTHONPATH={ROOT}:{self.servers.path}",
            "C_FORCE_ROOT=1",
        )
        change = ("sh", "-c", 'cd "$0" && exec "$@"', folder)
        return self.servers.start(*change, "env", *variables, sys.executable, "-m", *arguments)

    def sent(self):
        lines = (self.servers.path / "sent").read_text().split("\n")[:-1]
        return {text: float(at) for text, at in map(str.split, lines)}

    def open(self):
        return [client for client in self.clients if client.is_open]

    async def stay_connected(self):
        from websockets.asyncio.client import connect
        from websockets.exceptions import WebSocketException

        while True:
            with suppress(OSError, WebSocketException):
                async with connect(f"ws://127.0.0.1:{self.port}/", proxy=None, open_timeout=60) as socket:
                    while not (first := await socket.recv()).isdigit():
                        pass
                    self.clients.append(client := Client(int(first)))
                    try:
                        async for text in socket:
                            client.events.append((time.time(), text))
                    finally:
                        client.is_open = False
            await asyncio.sleep(0.1)

    async def hear_all(self, *sources):
        """Run the command and a view, and wait until each client has news of all sources and lacks none."""
        await until(lambda: len(self.open()) == CLIENTS, "the clients")
        began = time.time()
        command = self.start("django", "announce", f"command-{began}", folder="/")
        await until(lambda: command.poll() == 0, "the command")
        await self.request(f"view-{began}")

        def has_all():
            texts = [text for text, at in self.sent().items() if at > began]
            return all(sum(text.startswith(source) for text in texts) >= 3 for source in sources)

        await until(has_all, "texts of each source")
        sent = self.sent()
        await until(
            lambda: not any(one.untold(sent) for one in self.open()), "each text or its announced loss"
        )
        for client in self.clients:
            texts = [text for _, text in client.events if text != "missed"]
            assert len(texts) == len(set(texts))
        assert any(at > began and text != "missed" for one in self.open() for at, text in one.events)

    async def request(self, text):
        return await self.get(f"tell/{text}")

    async def get(self, path):
        """Return whether a response has come."""
        async with httpx2.AsyncClient(trust_env=False, verify=False, timeout=60) as http:
            with suppress(httpx2.TransportError):  # its worker is being recycled
                (await http.get(f"http://127.0.0.1:{self.port}/{path}")).raise_for_status()
                return True
        return False


async def test_a_django_site_loses_no_message_unannounced(tmp_path):
    with Servers(tmp_path) as servers:
        site = Site(servers)
        options = (
            "--preload",
            "--max-requests",
            15,
            "--workers",
            3,
            "--timeout",
            60,
            "--log-level",
            "warning",
        )
        address = ("--bind", f"127.0.0.1:{site.port}", "--worker-class", "uvicorn_worker.UvicornWorker")
        gunicorn = site.start("gunicorn", *options, *address, "shop.asgi:application")
        await until(lambda: listens(site.port), "gunicorn")
        connecting = [asyncio.create_task(site.stay_connected()) for _ in range(CLIENTS)]
        try:
            await until(lambda: len(site.open()) == CLIENTS, "the clients")
            celery_command = (
                "celery",
                "-q",
                "-A",
                "shop.tasks",
                "worker",
                "-c2",
                "--max-tasks-per-child",
                10,
            )
            celery, runner = site.start(*celery_command, "-l", "error"), site.start("shop.jobs")
            await site.hear_all("celery", "job")
            celery.terminate()
            await until(lambda: celery.poll() is not None, "the end of Celery")
            await site.hear_all("job")
            # senders have come and gone, most of them by os._exit
            assert not any(text == "missed" for one in site.clients for _, text in one.events)
            assert len(site.clients) == CLIENTS

            site.start(*celery_command, "-l", "error")
            workers, number = {client.worker for client in site.open()}, 0
            while workers & {client.worker for client in site.open()}:
                await site.request(f"recycle-{(number := number + 1)}")
                await asyncio.sleep(0.05)
            await site.hear_all("celery", "job")

            workers = {client.worker for client in site.open()}
            gunicorn.send_signal(signal.SIGHUP)
            await until(lambda: not workers & {client.worker for client in site.open()}, "the reload")
            await site.hear_all("celery", "job")
            assert runner.poll() is None
        finally:
            for task in connecting:
                task.cancel()
            await asyncio.wait(connecting)
    told = sum(text == "missed" for one in site.clients for _, text in one.events)
    print(f"{len(site.sent())} texts, {len(site.clients)} connections, {told} told")


async def test_workers_that_share_a_member_with_their_locks_are_recycled_without_missed(tmp_path):
    (recipe,) = (one.code for one in python(ROOT / "docs/guides/threads.md") if "global locks" in one.code)
    with Servers(tmp_path) as servers:
        site, shop = Site(servers), tmp_path / "shop"
        (shop / "members.py").write_text(recipe.replace("/run/shop", "~/members"))
        (shop / "urls.py").write_text(FILES["shop/urls.py"] + ORDERS)
        with (shop / "settings.py").open("a") as settings:
            print('\nCHANNEL_LAYERS["default"]["CONFIG"] = {"cluster": "shop.members.member"}', file=settings)
        options = "-c python:shop.members --preload -w 3 -t 60 --max-requests 20 --max-requests-jitter 40"
        address = ("--bind", f"127.0.0.1:{site.port}", "--worker-class", "uvicorn_worker.UvicornWorker")
        site.start("gunicorn", *options.split(), *address, "shop.asgi:application")
        await until(lambda: listens(site.port), "gunicorn")
        connecting = [asyncio.create_task(site.stay_connected()) for _ in range(CLIENTS)]
        try:
            await site.hear_all()
            workers, orders = {client.worker for client in site.open()}, 0
            async with asyncio.timeout(120):
                while workers & {client.worker for client in site.open()}:
                    orders += sum(await asyncio.gather(*(site.get("order") for _ in range(3))))
            await site.hear_all()
        finally:
            for task in connecting:
                task.cancel()
            await asyncio.wait(connecting)
    assert orders >= 15
    assert not any(text == "missed" for one in site.clients for _, text in one.events)
