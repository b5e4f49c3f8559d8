"""Real clients against four workers behind nginx: each text arrives once and in order, or is missed."""

import asyncio
import json
import shutil
import time
from contextlib import asynccontextmanager, suppress

import pytest

from tests.support.ports import free_port

from .servers import Servers, listens, until

pytestmark = pytest.mark.web

CLIENTS = 8
BROWSER = """clients => {
    window.connections = [];
    window.talking = false;
    const connect = () => {
        const socket = new WebSocket(`ws://${location.host}/rooms/lobby`);
        const record = { sent: [], events: [], is_open: false };
        socket.onopen = () => {
            Object.assign(record, { opened: Date.now() / 1000, is_open: true });
            const id = connections.push(record) - 1;
            const say = () => socket.send(`${id} ${record.sent.push(Date.now() / 1000) - 1}`);
            socket.timer = setInterval(() => talking && say(), 100);
        };
        socket.onmessage = message => record.events.push([Date.now() / 1000, message.data]);
        socket.onclose = () => {
            record.is_open = false;
            clearInterval(socket.timer);
            setTimeout(connect, 200);
        };
    };
    for (let client = 0; client < clients; client++) connect();
}"""


@asynccontextmanager
async def chromium(url):
    """Yield a function that makes the clients talk or not, and returns the record of each connection."""
    from playwright.async_api import async_playwright

    async with async_playwright() as play:
        browser = await play.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])
        page = await browser.new_page()
        await page.goto(f"{url}/page")
        await page.evaluate(BROWSER, CLIENTS)

        async def look(talking):
            return json.loads(
                await page.evaluate("on => (talking = on, JSON.stringify(connections))", talking)
            )

        yield look
        await browser.close()


@asynccontextmanager
async def python_socketio(url):
    """The same with the client of python-socketio."""
    import aiohttp
    import socketio

    connections, is_talking = [], False

    async def connect(session):
        client = socketio.AsyncClient(reconnection=False, http_session=session, handle_sigint=False)
        record = {"sent": [], "events": [], "is_open": True}
        client.on("say", lambda text: record["events"].append((time.time(), text)))
        try:
            await client.connect(url, transports=["websocket"], wait_timeout=30)
            record["opened"], number = time.time(), len(connections)
            connections.append(record)
            while client.connected:
                if is_talking:
                    record["sent"].append(time.time())
                    await client.emit("say", f"{number} {len(record['sent']) - 1}")
                await asyncio.sleep(0.1)
        finally:
            record["is_open"] = False
            await client.disconnect()

    async def stay_connected(session):
        while True:
            with suppress(socketio.exceptions.SocketIOError):
                await connect(session)
            await asyncio.sleep(0.2)

    async def look(talking):
        nonlocal is_talking
        is_talking = talking
        return connections

    websockets = []

    def remember(*args, **kwargs):
        websockets.append(aiohttp.ClientWebSocketResponse(*args, **kwargs))
        return websockets[-1]

    async with aiohttp.ClientSession(ws_response_class=remember) as session:
        tasks = [asyncio.create_task(stay_connected(session)) for _ in range(CLIENTS)]
        yield look
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        # the client leaves some open when their server ends
        await asyncio.gather(*(websocket.close() for websocket in websockets))


def texts(connection):
    return [tuple(map(int, text.split())) for _, text in connection["events"] if text != "missed"]


def check_order(connection):
    last, told = {}, set()
    for _, text in connection["events"]:
        if text == "missed":
            told = set(last)
            continue
        sender, number = map(int, text.split())
        assert number > last.get(sender, -1), "repeated or out of order"
        assert number == last.get(sender, number - 1) + 1 or sender in told, "a silent gap"
        last[sender] = number
        told.discard(sender)


def untold(connections):
    """Return the texts that some client has got, and an open one has neither got nor been told of since."""
    delivered = {text for connection in connections for text in texts(connection)}
    lost = []
    for connection in (one for one in connections if one["is_open"]):
        since = max([connection["opened"], *(at for at, text in connection["events"] if text == "missed")])
        lost += [
            (one, n) for one, n in delivered - set(texts(connection)) if connections[one]["sent"][n] > since
        ]
    return lost


async def converse(look):
    """Talk until all clients are connected and hear each other; then all texts must be accounted for."""
    before = [len(connection["sent"]) for connection in await look(True)]

    async def all_hear_all():
        connections = await look(True)
        present = {number: one for number, one in enumerate(connections) if one["is_open"]}
        heard = [set(texts(one)) for one in present.values()]
        marks = dict(enumerate(before))
        return len(present) == CLIENTS and all(
            any(sender == number and n > marks.get(number, 0) + 25 for sender, n in got)
            for got in heard
            for number in present
        )

    async def all_is_told():
        return not untold(await look(False))

    await until(all_hear_all, "the clients to hear each other")
    await until(all_is_told, "each text or its announced loss")
    for connection in (connections := await look(False)):
        check_order(connection)
    return connections


@pytest.mark.parametrize(
    ("service", "clients"), [("sharded", chromium), ("channels", chromium), ("socketio", python_socketio)]
)
async def test_a_chat_through_a_rolling_restart_and_a_kill(service, clients, tmp_path):
    front, ports = free_port(), [free_port() for _ in range(4)]
    with Servers(tmp_path) as servers:
        workers = {port: servers.uvicorn(service, port) for port in ports}
        servers.nginx(f"127.0.0.1:{front}", [f"127.0.0.1:{port}" for port in ports])
        await until(lambda: all(map(listens, (front, *ports))), "the servers")
        async with clients(f"http://127.0.0.1:{front}") as look:
            connections = await converse(look)
            assert not any(text == "missed" for one in connections for _, text in one["events"])

            await look(True)
            for port in ports:
                workers[port].terminate()
                await until(lambda port=port: workers[port].poll() is not None, "a worker's end")
                workers[port] = servers.uvicorn(service, port)
                await until(lambda port=port: listens(port), "a new worker")
            connections = await converse(look)
            assert len(connections) > CLIENTS

            await look(True)
            servers.kill(workers[ports[0]])
            servers.kill(workers[ports[1]])
            connections = await converse(look)
    told = sum(text == "missed" for one in connections for _, text in one["events"])
    print(f"{service}: {sum(len(texts(one)) for one in connections)} texts, {told} told")
