"""Connections to the admin endpoint, with limits on their number and on slow clients."""

import asyncio
from collections import Counter
from typing import Any, override

import uvicorn
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.server import ServerState

REQUEST_WITHIN = 5.0
"""Seconds within which a new connection must send a complete request. Later requests get ``IDLE`` more."""
IDLE = 5
"""Seconds that a connection may be idle before its next request. An integer."""
TAKEN_WITHIN = 10.0
"""Seconds within which a client must read some of a response."""
REFUSAL = (
    b"HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/json\r\nconnection: close\r\n"
    b"content-length: 45\r\n\r\n" + b'{"error": "too many connections; try again"}\n'
)


class Limited(uvicorn.Config):
    """A uvicorn configuration that also holds the limit of HTTP connections and counts closed ones."""

    def __init__(self, application: Any, most: int, counts: Counter[str], **rest: Any) -> None:
        super().__init__(application, http=Connection, **rest)
        self.most = most
        self.counts = counts


class Connection(H11Protocol):
    """One HTTP connection to the admin endpoint. It is dropped when its client is too slow.

    When there are too many connections, a new one replaces the one that has waited longest for a request, so
    that idle clients cannot block others. When all connections have a request, the new one is refused.
    """

    def __init__(
        self,
        config: Limited,
        server_state: ServerState,
        app_state: dict[str, Any],
        _loop: asyncio.AbstractEventLoop | None = None,
    ) -> None:
        super().__init__(config, server_state, app_state, _loop)
        self._limits = config
        self._ended = False
        self._request_timer: asyncio.TimerHandle | None = None
        """The timeout for the next request. None while a complete request is being answered."""
        self._progress_timer: asyncio.TimerHandle | None = None
        self._unsent = 0

    @override
    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override] # as uvicorn
        super().connection_made(transport)
        others = [one for one in self.connections if isinstance(one, Connection) and not one._ended]
        if len(others) > self._limits.most:
            idle = [one for one in others if one._request_timer is not None]
            if not idle:
                self._limits.counts["admin_connections_refused"] += 1
                self._ended = True
                transport.write(REFUSAL)
                transport.close()
                return
            min(idle, key=_request_deadline).drop()
        self._wait(REQUEST_WITHIN)
        self._progress_timer = self.loop.call_later(TAKEN_WITHIN, self._check_progress)

    @override
    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        if self._is_answering():
            self._stop_waiting()

    @override
    def on_response_complete(self) -> None:
        self._wait(IDLE + REQUEST_WITHIN)
        super().on_response_complete()
        # the next request may have arrived already
        if self._is_answering():
            self._stop_waiting()

    def _is_answering(self) -> bool:
        """Return whether a complete request has arrived and its response is not finished."""
        return self.cycle is not None and not self.cycle.response_complete and not self.cycle.more_body

    @override
    def connection_lost(self, exc: Exception | None) -> None:
        self._ended = True
        self._stop_waiting()
        if self._progress_timer is not None:
            self._progress_timer.cancel()
        super().connection_lost(exc)

    def drop(self) -> None:
        """Drop the connection, because its client is too slow."""
        if not self._ended:
            self._limits.counts["admin_connections_dropped"] += 1
            self._ended = True
            self._stop_waiting()
            # close() would wait until the client has read the rest of the response
            self.transport.abort()

    def _wait(self, seconds: float) -> None:
        self._stop_waiting()
        self._request_timer = self.loop.call_later(seconds, self.drop)

    def _stop_waiting(self) -> None:
        if self._request_timer is not None:
            self._request_timer.cancel()
            self._request_timer = None

    def _check_progress(self) -> None:
        """Drop a client that has read none of its response since the last check."""
        unsent = self.transport.get_write_buffer_size()
        no_more_is_added = self.flow.write_paused or self.transport.is_closing()
        if no_more_is_added and unsent >= self._unsent > 0:
            self.drop()
            return
        self._unsent = unsent
        self._progress_timer = self.loop.call_later(TAKEN_WITHIN, self._check_progress)


def _request_deadline(one: Connection) -> float:
    assert one._request_timer is not None, "it has no request"
    return one._request_timer.when()
