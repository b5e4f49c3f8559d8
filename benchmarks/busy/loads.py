"""The loads of a saturated application. Each counts its units of work in ``Load.done``."""

import asyncio
import ctypes
import json
import socket
import threading
import time
from collections.abc import Callable

THREADS = 40
"""The size of the pool that runs FastAPI's ``def`` routes."""
LONG_CALL, LONG_PAUSE = 30, 10
"""Seconds of one call that holds the GIL, and between two of them."""


class Load:
    """Runs one load for some seconds."""

    def __init__(self, seconds: float, call: float = LONG_CALL, pause: float = LONG_PAUSE) -> None:
        self._seconds, self._call, self._pause = seconds, call, pause
        self._end = 0.0
        self._units: list[None] = []
        self._document = ""

    @property
    def done(self) -> int:
        return len(self._units)

    def prepare(self, name: str) -> None:
        if name == "json":
            self._document = "[" + ",".join(['{"id": 123456, "name": "abcdefghij"}'] * 550_000) + "]"

    async def run(self, name: str) -> None:
        self._end = time.monotonic() + self._seconds
        match name:
            case "idle":
                await asyncio.sleep(self._seconds)
            case "loop" | "uvloop":
                await self._repeat_on_loop(self._step, 0)
            case "json":
                await self._repeat_on_loop(self._parse, 0)
            case "long":
                await self._repeat_on_loop(self._hold, self._pause)
            case "frozen":
                await self._freeze()
            case "threads":
                await self._repeat_on_threads(self._compute, THREADS)
            case "blocking":
                await self._repeat_on_threads(self._step_and_read, 1)
            case "fastapi":
                await self._serve()

    def _compute(self) -> None:
        sum(number * number for number in range(1000))
        self._units.append(None)

    def _step(self) -> None:
        end = time.monotonic() + 0.001
        while time.monotonic() < end:
            self._compute()

    def _step_and_read(self) -> None:
        """Release the GIL for a moment after each step, as any quick system call does."""
        self._step()
        socket.gethostname()

    def _parse(self) -> None:
        json.loads(self._document)
        self._units.append(None)

    def _hold(self) -> None:
        ctypes.PyDLL(None).usleep(round(self._call * 1e6))  # PyDLL keeps the GIL
        self._units.append(None)

    async def _freeze(self) -> None:
        """Stop this process for half of the time. It joins again in the other half."""
        script = f"kill -STOP $PPID; sleep {self._seconds / 2}; kill -CONT $PPID"
        await (await asyncio.create_subprocess_exec("sh", "-c", script)).wait()
        await asyncio.sleep(self._end - time.monotonic())

    async def _repeat_on_loop(self, step: Callable[[], None], pause: float) -> None:
        while time.monotonic() < self._end:
            step()
            await asyncio.sleep(pause)

    async def _repeat_on_threads(self, step: Callable[[], None], count: int) -> None:
        go = threading.Event()

        def repeat() -> None:
            go.wait()
            while time.monotonic() < self._end:
                step()

        for _ in range(count):
            threading.Thread(target=repeat, daemon=True).start()
        go.set()
        await asyncio.sleep(self._seconds)

    async def _serve(self) -> None:
        """Serve a slow ``def`` route to as many clients as the pool has threads."""
        import fastapi
        import uvicorn

        application = fastapi.FastAPI()

        @application.get("/")
        def report() -> str:
            for _ in range(2000):
                self._compute()
            return "done"

        with socket.create_server(("127.0.0.1", 0)) as listener:
            server = uvicorn.Server(uvicorn.Config(application, log_level="critical", lifespan="off"))
            serving = asyncio.create_task(server.serve([listener]))
            await asyncio.gather(*(self._request(listener.getsockname()[1]) for _ in range(THREADS)))
            server.should_exit = True
            await serving

    async def _request(self, port: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        while time.monotonic() < self._end:
            writer.write(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            await reader.readuntil(b'"done"')
        writer.close()
