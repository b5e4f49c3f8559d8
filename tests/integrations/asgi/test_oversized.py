"""The middleware refuses an oversized response or message before it copies it."""

import asyncio
import tracemalloc

import pytest

from rapid import StateError
from rapid.integrations.asgi import streams
from rapid.integrations.asgi.responses import Recorder


@pytest.fixture
def payload():
    data = bytes(streams.MESSAGE_LIMIT + 1)
    tracemalloc.start()
    yield data
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak < len(data) / 2


async def test_a_response(payload):
    with pytest.raises(StateError, match="exceeds body_limit"):
        await Recorder(b"", 10, asyncio.Event(), None, None).send(
            {"type": "http.response.body", "body": payload}
        )


async def test_a_websocket_message(payload):
    with pytest.raises(ValueError, match="and the limit is"):
        await streams._send(None, {"type": "websocket.send", "bytes": payload})
