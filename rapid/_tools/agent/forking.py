"""Starts agents as forks of one process that has already imported the library.

:mod:`rapid.cli.fork_server` is that process, and describes the requests.
"""

import asyncio
import errno
import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager

from rapid._base.system.unix import socket

_UNKNOWN_STATUS = 255
"""The exit status of a process whose fork server ended first."""

type _Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class ForkedProcess:
    """A child of the fork server, with the attributes of an asyncio process that a fleet uses."""

    def __init__(self, pid: int, streams: Sequence[_Stream], closing: ExitStack) -> None:
        self.pid = pid
        self.returncode: int | None = None
        (_, self.stdin), (self.stdout, _), (self.stderr, _), (control, _) = streams
        self._closing = closing
        self._status = asyncio.create_task(self._read_status(control))

    async def wait(self) -> int:
        """Wait until the process has ended, and return its exit status."""
        return await asyncio.shield(self._status)

    def close(self) -> None:
        """Close the streams to the process."""
        self._closing.close()

    async def _read_status(self, control: asyncio.StreamReader) -> int:
        self.returncode = int(await control.readline() or _UNKNOWN_STATUS)
        return self.returncode


class ForkServer:
    """The connection to a fork server. It belongs to no event loop, so several fleets can share it."""

    def __init__(self, requests: socket.socket) -> None:
        self._requests = requests

    async def fork(
        self, arguments: Sequence[str], environment: Mapping[str, str], limit: int
    ) -> ForkedProcess:
        """Run ``rapid ARGUMENTS`` in a new session. Its lines may be ``limit`` bytes long. Raises OSError."""
        with ExitStack() as ours:
            streams = []
            with ExitStack() as theirs:
                descriptors = []
                for _ in range(4):
                    near, far = socket.socketpair()
                    descriptors.append(theirs.enter_context(far).fileno())
                    reader, writer = await asyncio.open_connection(sock=near, limit=limit)
                    ours.callback(writer.close)
                    streams.append((reader, writer))
                socket.send_fds(self._requests, [b"."], descriptors)
            answers, control = streams[-1]
            control.write(json.dumps([arguments, dict(environment), os.getcwd()]).encode() + b"\n")
            answer = int(await answers.readline() or -errno.EPIPE)
            if answer < 0:
                raise OSError(-answer, os.strerror(-answer))
            return ForkedProcess(answer, streams, ours.pop_all())


@contextmanager
def fork_server() -> Iterator[ForkServer | None]:
    """Run a fork server, which kills its remaining children on exit.

    Yields None except on Linux, because other systems have no fork, or libraries that do not survive one.
    """
    if sys.platform != "linux":
        yield None
        return
    near, far = socket.socketpair()
    with near, far:
        command = (sys.executable, "-m", "rapid.cli.fork_server")
        # The server prints nothing, but its children inherit sys.stdout, which must not count as seekable.
        with subprocess.Popen(command, stdin=far.fileno(), stdout=subprocess.PIPE, start_new_session=True):
            far.close()
            try:
                yield ForkServer(near)
            finally:
                near.shutdown(socket.SHUT_WR)
