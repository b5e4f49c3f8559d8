"""A program: serves examples/tenants.py with uvicorn, ``DELAY`` seconds after it has joined."""

import asyncio
import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import uvicorn

from benchmarks.peers.contract import exit_with_stdin, report
from examples.tenants import app
from rapid.integrations.fastapi import KEY


def main() -> None:
    original = app.router.lifespan_context
    server = socket.socket()
    server.bind(("127.0.0.1", 0))

    @asynccontextmanager
    async def slow(app: Any) -> AsyncIterator[Any]:
        async with original(app) as state:
            assert state is not None
            url = f"http://127.0.0.1:{server.getsockname()[1]}"
            report("listening", endpoint=str(state[KEY].endpoint), url=url)
            await asyncio.sleep(float(os.environ["DELAY"]))
            yield state

    app.router.lifespan_context = slow
    exit_with_stdin()
    uvicorn.Server(uvicorn.Config(app, log_level="warning")).run([server])


if __name__ == "__main__":
    main()
