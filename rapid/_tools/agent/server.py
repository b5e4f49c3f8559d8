"""Serves an ASGI application on the caller's event loop, inside an ``async with`` statement."""

import asyncio
import errno
import socket
import sys
from collections import Counter
from collections.abc import AsyncIterator, Generator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any, override

import uvicorn
from starlette.types import ASGIApp

from rapid._base.system.processes import read_descriptor_limits
from rapid._member.seeding.seeds import is_wildcard
from rapid._member.transport.free_port import explain_failure
from rapid._tools.agent.connections import IDLE, Limited
from rapid.errors import BindError
from rapid.overlay.member import Endpoint

GRACE = 2
"""Seconds that unfinished responses may take at shutdown. An integer."""
CONNECTIONS = 64
"""The maximum number of concurrent connections."""
SHARE = 4
"""Connections may use 1/SHARE of the process's file descriptors."""
BACKLOG = 16
"""The maximum number of connections that wait to be accepted, and that are accepted in one step."""
HEAD = 16 * 1024
"""The maximum size of a request's headers in bytes."""
EXHAUSTED = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


class _Server(uvicorn.Server):
    @contextmanager
    @override
    def capture_signals(self) -> Generator[None]:
        """Install no signal handlers, unlike uvicorn: the program handles signals itself."""
        yield


def bound(endpoint: Endpoint, remedy: str = "another with --admin") -> socket.socket:
    """Return a listening socket. Raises :class:`BindError`."""
    family = socket.AF_INET6 if ":" in endpoint.host else socket.AF_INET
    try:
        # [::] means all addresses, as it does for the member's own port
        dual = family == socket.AF_INET6 and is_wildcard(endpoint.host) and socket.has_dualstack_ipv6()
        return socket.create_server(endpoint, family=family, backlog=BACKLOG, dualstack_ipv6=dual)
    except (OSError, UnicodeError) as problem:
        # create_server wraps the system's own error, whose number os.strerror does not know on Windows
        cause = problem.__context__ if isinstance(problem.__context__, OSError) else problem
        is_resolved = isinstance(cause, OSError) and not isinstance(cause, socket.gaierror)
        reason = explain_failure(cause) if is_resolved else f"{endpoint.host} does not resolve"
        raise BindError(
            f"cannot listen on {endpoint} for the admin endpoint: {reason}; choose {remedy}"
        ) from problem


@asynccontextmanager
async def serving(
    application: ASGIApp, listening: socket.socket, counts: Counter[str], most: int | None = None
) -> AsyncIterator[Endpoint]:
    """Serve on the socket, yield its address, and close it at the end.

    Args:
        application: The ASGI application.
        listening: The socket.
        counts: Counts connections that were refused, dropped or not accepted.
        most: The limit of connections; by default ``CONNECTIONS``, and fewer where file descriptors are few.
    """
    host, port = listening.getsockname()[:2]
    server = _Server(
        Limited(
            application,
            most_connections() if most is None else most,
            counts,
            log_config=None,
            # errors of clients do not belong into the log
            log_level="error",
            access_log=False,
            lifespan="off",
            ws="none",
            server_header=False,
            backlog=BACKLOG,
            h11_max_incomplete_event_size=HEAD,
            timeout_keep_alive=IDLE,
            timeout_graceful_shutdown=GRACE,
        )
    )
    with _quiet_when_exhausted(listening.fileno(), counts):
        task = asyncio.create_task(server.serve([listening]))
        try:
            yield Endpoint(host, port)
        finally:
            server.should_exit = True
            await task


def most_connections() -> int:
    """Return the number of connections that leaves enough file descriptors for the member."""
    return max(2, min(CONNECTIONS, read_descriptor_limits()[0] // SHARE))


@contextmanager
def _quiet_when_exhausted(descriptor: int, counts: Counter[str]) -> Iterator[None]:
    """Print only the first failure to accept a connection for lack of resources, and count them all.

    The event loop would report each of its attempts, one a second.
    """
    loop = asyncio.get_running_loop()
    before = loop.get_exception_handler()

    def handle(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        problem, where = context.get("exception"), context.get("socket")
        ours = where is not None and where.fileno() == descriptor
        if ours and isinstance(problem, OSError) and problem.errno in EXHAUSTED:
            counts["admin_connections_not_accepted"] += 1
            if counts["admin_connections_not_accepted"] == 1:
                print(
                    f"rapid agent: the admin endpoint cannot accept connections: {problem.strerror}",
                    file=sys.stderr,
                )
        elif before is not None:
            before(loop, context)
        else:
            loop.default_exception_handler(context)

    loop.set_exception_handler(handle)
    try:
        yield
    finally:
        loop.set_exception_handler(before)
