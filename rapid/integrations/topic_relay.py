"""Sends messages through a helper process, for a forked process in which gRPC no longer works.

The two exchange pickles over a private pair of sockets, one request at a time. The helper leaves the cluster
and ends when its socket closes, however its parent has ended.
"""

import asyncio
import os
import pickle
import socket
import struct
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import rapid
from rapid._base.concurrency.green import find_subprocess
from rapid._base.system.processes import find_python
from rapid._member.runtime.services import services_of
from rapid.errors import RapidError, StateError
from rapid.integrations.topic_member import Outcome, TopicMember

_LENGTH = struct.Struct("<Q")
_EXIT_TIMEOUT = 5.0
"""Seconds that closing waits for the helper to leave."""


class Relay:
    """Offers :class:`TopicMember`'s ``send`` and ``close``, with the member in a helper process."""

    def __init__(self, name: str, find: Callable[[], rapid.Cluster], metadata: dict[str, str]) -> None:
        self._name = name
        self._find = find
        self._metadata = metadata
        self._turn = asyncio.Lock()
        self._helper: tuple[subprocess.Popen[bytes], asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def send(self, payload: bytes) -> Outcome:
        """Send a message through the helper process, starting it if necessary, and return the outcome."""
        # a cancelled exchange would leave its answer to the next request
        return await asyncio.shield(self._exchange(payload))

    async def close(self) -> None:
        """Make the helper process leave the cluster and exit. Idempotent."""
        async with self._turn:
            await self._stop()

    async def _exchange(self, payload: bytes) -> Outcome:
        async with self._turn:
            try:
                _, reader, writer = self._helper = self._helper or await self._start()
                await _write(writer, payload)
                answer: Outcome | RapidError | ValueError = await _read(reader)
            except (OSError, EOFError) as error:
                await self._stop()
                raise StateError(
                    f"the helper process that sends for a forked process has failed: {error}"
                ) from error
            if isinstance(answer, Exception):
                await self._stop()  # the next helper gets fresh seeds
                raise answer
            return answer

    async def _start(self) -> tuple[subprocess.Popen[bytes], asyncio.StreamReader, asyncio.StreamWriter]:
        options = await _describe(self._find())
        ours, theirs = socket.socketpair()
        with theirs:
            # in a session of its own, so that Ctrl-C or Ctrl-Z of the job does not make it a failed member
            process = find_subprocess().Popen(  # asyncio's would need a watcher thread, and its own loop
                [find_python(), "-P", "-c", f"from {__name__} import main; main()"],
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                env={**os.environ, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))},
                start_new_session=True,
            )
        reader, writer = await asyncio.open_connection(sock=ours)
        await _write(writer, (self._name, options, self._metadata))
        return process, reader, writer

    async def _stop(self) -> None:
        if self._helper is not None:
            (process, reader, writer), self._helper = self._helper, None
            with suppress(OSError):  # a TimeoutError too
                writer.write_eof()
                await asyncio.wait_for(reader.read(), _EXIT_TIMEOUT)
            writer.close()
            process.kill()  # the helper has left the cluster, or is stuck
            process.wait()


async def _describe(like: rapid.Cluster) -> dict[str, Any]:
    """Return picklable ``Cluster`` arguments for the helper, based on ``like`` but with a free port."""
    services = services_of(like)
    options = (setup := services.setup).sender_options()
    for name in ("listen", "advertise"):
        if isinstance(address := options[name], rapid.Endpoint):
            options[name] = rapid.Endpoint(address.host, 0)
    if setup.directory is None:
        running = [services.endpoint] if services.is_bound else []
        options["seeds"] = [*await setup.list_seeds(), *running] or [setup.listen]
    return options


async def _write(writer: asyncio.StreamWriter, value: object) -> None:
    data = pickle.dumps(value)
    writer.write(_LENGTH.pack(len(data)) + data)
    await writer.drain()


async def _read(reader: asyncio.StreamReader) -> Any:
    (length,) = _LENGTH.unpack(await reader.readexactly(_LENGTH.size))
    return pickle.loads(await reader.readexactly(length))


async def _serve() -> None:
    reader, writer = await asyncio.open_connection(sock=socket.socket(fileno=os.dup(0)))
    with suppress(EOFError, ConnectionError):
        name, options, metadata = await _read(reader)
        member = TopicMember(name, lambda: rapid.Cluster(**options), metadata=metadata)
        try:
            while True:
                payload = await _read(reader)
                try:
                    answer: object = await member.send(payload)
                except (RapidError, ValueError) as error:
                    answer = error
                await _write(writer, answer)
        finally:
            await member.close()
            writer.close()


def main() -> None:
    """Run the helper process."""
    asyncio.run(_serve())
