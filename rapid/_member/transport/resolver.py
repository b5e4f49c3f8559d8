"""Resolves host names with the resolver of the operating system, for seeds and for members.

gRPC's own resolver ignores the name services of the system and some of its files. A seed could then be found
by a name to which gRPC cannot open a stream.
"""

import asyncio
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import lru_cache
from typing import Any

from rapid._member.parsing import parse_ip
from rapid._member.transport.daemon_thread import on_daemon_thread
from rapid.protocol.reasons import Cause, Reason

CACHED = 5.0
"""Seconds for which an answer is cached."""
CACHE_LIMIT = 1024
"""The most names in the cache."""
LOOKUP_TIMEOUTS = 3
"""How long a connection waits for its host name to resolve, as a multiple of the timeout for connecting. The
C library loses 5 s at each name server that is down, and a new attempt would wait for the same lookup."""
THREADS = 32
"""The most names that a resolver looks up at the same time. A lookup may hang for half a minute, and cannot
be cancelled."""

DENIALS = (socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME))
"""The errors for a name that does not exist."""

LOOKUPS_DELAYED = "name_lookups_delayed"
LOOKUPS = "name_lookups"

type LookUp = Callable[[str, int], Awaitable[list[tuple[Any, ...]]]]
"""A replacement for :func:`getaddrinfo`."""


async def getaddrinfo(host: str, port: int) -> list[tuple[Any, ...]]:
    """Resolve a host like ``socket.getaddrinfo()``, on a thread that does not delay the end of the process.

    Raises OSError, or UnicodeError when the name is not valid.
    """
    return await on_daemon_thread(lambda: list(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)))


class Resolver:
    """Resolves host names. It runs one lookup for each name at a time, and caches the answers for a moment.

    A lookup that hangs does not delay those of other names, unless ``THREADS`` of them hang. ``stats`` counts
    the lookups. ``look_up`` replaces the system's resolver.
    """

    def __init__(self, stats: Counter[str]) -> None:
        self.look_up: LookUp | None = None
        self._stats = stats
        self._threads = asyncio.Semaphore(THREADS)
        self._asking: dict[str, asyncio.Task[tuple[str, ...]]] = {}
        self._known: dict[str, tuple[float, tuple[str, ...]]] = {}

    async def addresses(self, host: str) -> tuple[str, ...]:
        """Return all addresses of a host, in the system's order of preference. An IP address is returned as
        it is.

        Raises OSError, or UnicodeError when the name is not valid. Cancelling the call does not stop the
        lookup, so that a later call may find its answer.
        """
        if is_address(host):
            return (host,)
        now = asyncio.get_running_loop().time()
        until, known = self._known.get(host, (now, ()))
        if until > now:
            return known
        asking = self._asking.get(host)
        if asking is None:
            asking = asyncio.get_running_loop().create_task(self._ask(host))
            self._asking[host] = asking
            asking.add_done_callback(lambda done: self._asked(host, done))
        await asyncio.wait([asking])  # which it survives when the caller is cancelled
        return asking.result()

    def forget(self, host: str) -> None:
        """Remove a name from the cache, because its addresses did not work."""
        self._known.pop(host, None)

    def close(self) -> None:
        """Cancel all waiting calls. The threads of running lookups end by themselves."""
        for asking in self._asking.values():
            asking.cancel()

    async def _ask(self, host: str) -> tuple[str, ...]:
        if self._threads.locked():
            self._stats[LOOKUPS_DELAYED] += 1
        async with self._threads:
            self._stats[LOOKUPS] += 1
            found = await (self.look_up or getaddrinfo)(host, 0)
        return tuple(dict.fromkeys(_address(sockaddr) for *_, sockaddr in found))

    def _asked(self, host: str, done: asyncio.Task[tuple[str, ...]]) -> None:
        del self._asking[host]
        if done.cancelled() or done.exception() is not None:
            return  # the callers that await it receive the error
        if len(self._known) >= CACHE_LIMIT:
            del self._known[next(iter(self._known))]
        self._known[host] = asyncio.get_running_loop().time() + CACHED, done.result()


@lru_cache(maxsize=CACHE_LIMIT)
def is_address(host: str) -> bool:
    """Whether the host is an IP address, and not a name."""
    return parse_ip(host) is not None


def explained(error: OSError | UnicodeError) -> Reason:
    """Explain to people why a name could not be resolved."""
    why = error.strerror if isinstance(error, OSError) else None
    return Reason(f"its name does not resolve: {why or error}", Cause.LOOKUP)


def explain_delay(seconds: float) -> Reason:
    """Explain to people that a lookup takes too long."""
    return Reason(
        f"its name was not resolved within {round(seconds, 2):g} s", Cause.LOOKUP, Cause.SLOW_LOOKUP
    )


def target(addresses: Sequence[str], port: int) -> str:
    """Return gRPC's target for these addresses, which it tries in turn, without resolving a name."""
    if not any(":" in address for address in addresses):
        return "ipv4:" + ",".join(f"{address}:{port}" for address in addresses)
    mapped = (address if ":" in address else f"::ffff:{address}" for address in addresses)
    # the zone of a link-local address is escaped, as in a URI
    return "ipv6:" + ",".join(f"[{address.replace('%', '%25')}]:{port}" for address in mapped)


def _address(sockaddr: tuple[Any, ...]) -> str:
    host, scope = str(sockaddr[0]), sockaddr[3] if len(sockaddr) > 3 else 0
    return f"{host}%{scope}" if scope and "%" not in host else host
