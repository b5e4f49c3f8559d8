"""The owner's side of ``ShardMiddleware``: runs the application for the shards of this member."""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Awaitable, Callable
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from typing import Any

import rapid
from rapid.errors import LeaseLost, NotExecuted
from rapid.integrations.asgi_messages import (
    Application,
    Receive,
    Scope,
    Send,
    decode_request,
    record_response,
    report,
    respond,
)
from rapid.integrations.asgi_streams import DONE, FAILED, MOVED, Remote
from rapid.integrations.asgi_tunnels import Tunnel, Tunnels
from rapid.work.guard import create_guarded_task

CLUSTER = "rapid_cluster"
"""The key of the member in the lifespan's state."""
WATCH_DELAY = 0.05
"""Seconds before a request's client is watched for a disconnect. Most requests are over by then."""
FORWARDED_LIMIT = 16384
"""The most WebSockets and streams that a member serves for the others."""
FULL = b"full"
"""The answer to one more."""


@dataclass
class Waiting:
    """An ordinary request of this member's own server, in case that this member turns out to own it."""

    gone: asyncio.Event = field(default_factory=asyncio.Event)
    error: Exception | None = None
    scope: Scope = field(default_factory=dict)


@dataclass
class _Term:
    """A shard while it runs on this member, with its open WebSockets and streams."""

    token: rapid.FencingToken
    context: Context
    connections: dict[asyncio.Task[None], None] = field(default_factory=dict)


class Owner:
    """Serves requests and connections under the lease of their shard."""

    block: rapid.shards[Any]

    def __init__(
        self,
        app: Application,
        lifespan: Scope,
        tunnels: Tunnels,
        run: Callable[[Any, rapid.FencingToken], Awaitable[object]] | None,
        timeout: float,
        body_limit: int,
    ) -> None:
        self.waiting: dict[int, Waiting] = {}
        self._app = app
        self._lifespan = lifespan
        self._cluster: rapid.Cluster = lifespan["state"][CLUSTER]
        self._tunnels = tunnels
        self._run = run
        self._timeout = timeout
        self._body_limit = body_limit
        self._terms: dict[str, tuple[Any, _Term]] = {}
        """By the ``repr`` of the shard, which is how other members name it."""
        self._forwarded = 0

    async def hold(self, shard: Any, token: rapid.FencingToken) -> None:
        """Accept WebSockets and streams for as long as a shard runs here."""
        term = _Term(token, copy_context())
        self._terms[repr(shard)] = shard, term
        try:
            if self._run is not None:
                await self._run(shard, token)
            await asyncio.Future()
        finally:
            del self._terms[repr(shard)]
            for connection in term.connections:
                connection.cancel()
            if term.connections:
                await asyncio.wait(list(term.connections))

    def serves(self, shard: Any) -> bool:
        """Return whether a shard runs here, and is not about to move."""
        owner = self.block.owner(shard)
        return repr(shard) in self._terms and (owner is None or owner.node_id == self._cluster.node_id)

    async def handle(self, shard: Any, payload: bytes, token: rapid.FencingToken) -> bytes:
        """Run an ordinary request, and return its whole response."""
        scope, body = decode_request(payload)
        forwarding = scope.pop("rapid", {})
        self._complete(scope, self._lifespan["state"], shard, token)
        local = self.waiting.get(forwarding.get("tunnel"))
        gone, loop = asyncio.Event() if local is None else local.gone, asyncio.get_running_loop()
        timers, opened = [loop.call_later(self._timeout, gone.set)], list[Tunnel]()

        def open_tunnel() -> None:
            if (sender := self._cluster.view.member(forwarding["sender"])) is None:
                gone.set()
                return
            opened.append(tunnel := self._tunnels.open(forwarding["tunnel"], sender))
            tunnel.on_end = gone.set
            tunnel.post(b"")

        def watch() -> None:
            if forwarding and local is None and len(timers) == 1:
                timers.append(loop.call_later(WATCH_DELAY, open_tunnel))

        try:
            return await record_response(self._app, scope, body, self._body_limit, gone, watch)
        except LeaseLost:
            raise  # the caller learns that the outcome is unknown
        except Exception as error:
            self._cluster._count("calls_failed")
            if local is not None and forwarding["tunnel"] in self.waiting:
                local.error, local.scope = error, scope
                return b""
            answer = self._answer_error(error)
            return await record_response(answer, scope, b"", self._body_limit, asyncio.Event(), watch)
        finally:
            for timer in timers:
                timer.cancel()
            for tunnel in opened:
                tunnel.close()

    async def accept(self, at: rapid.Endpoint, request: bytes) -> bytes:
        """Begin to serve a WebSocket or a stream whose client is connected to another member."""
        scope, _ = decode_request(request)
        forwarding, sender = scope.pop("rapid"), self._cluster.view.member(at)
        shard, term = self._terms.get(forwarding["shard"], (None, None))
        if sender is None or term is None or not self.serves(shard):
            raise NotExecuted("the shard does not run there")
        if self._forwarded >= FORWARDED_LIMIT:
            return FULL
        self._forwarded += 1
        scope["state"] = self._lifespan["state"]
        self._tunnels.spawn(
            self._serve_remote(shard, scope, self._tunnels.open(forwarding["tunnel"], sender))
        )
        return b""

    async def connect(self, shard: Any, scope: Scope, receive: Receive, send: Send) -> bool:
        """Run a WebSocket or a stream, and return whether it was cancelled because its shard has ended."""
        if repr(shard) not in self._terms:
            return True
        _, term = self._terms[repr(shard)]
        self._complete(scope, scope["state"], shard, term.token)

        async def serve() -> None:
            await self._app(scope, receive, send)

        task = term.context.copy().run(create_guarded_task, serve())
        term.connections[task] = None
        task.add_done_callback(term.connections.pop)
        try:
            await asyncio.wait([task])
        finally:
            task.cancel()
        if task.cancelled() or isinstance(task.exception(), LeaseLost):
            return True
        task.result()
        return False

    async def _serve_remote(self, shard: Any, scope: Scope, tunnel: Tunnel) -> None:
        client, how = Remote(scope, tunnel), MOVED
        try:
            how = MOVED if await self.connect(shard, scope, client.receive, client.send) else DONE
        except Exception as error:
            how = FAILED
            if scope["type"] == "http" and not client.has_sent:
                await self._answer_error(error)(scope, client.receive, client.send)
                how = DONE
            elif not isinstance(error, ConnectionResetError):
                report(error)
        finally:
            self._forwarded -= 1
            tunnel.close(how)

    def _complete(self, scope: Scope, state: Scope, shard: Any, token: rapid.FencingToken) -> None:
        scope["state"] = {**state, "shard": shard, "fencing_token": token}
        if "app" in self._lifespan:
            scope.setdefault("app", self._lifespan["app"])

    def _answer_error(self, error: Exception) -> Application:
        """Return an application that logs an exception, and answers as this member's server would.

        Starlette's handler for unexpected errors is outside of all middleware, where no forwarded request
        passes. So a copy of it gets the exception.
        """

        async def fail(scope: Scope, receive: Receive, send: Send) -> None:
            raise error

        async def answer(scope: Scope, receive: Receive, send: Send) -> None:
            report(error)
            layer = getattr(self._lifespan.get("app"), "middleware_stack", None)
            while layer is not None and type(layer).__name__ != "ServerErrorMiddleware":
                layer = getattr(layer, "app", None)
            if layer is None:
                await respond(scope, send, 500, "Internal Server Error")
                return
            handler = copy.copy(layer)
            handler.app = fail
            try:
                await handler(scope, receive, send)
            except Exception as raised:
                if raised is not error:  # it passes the exception on after its response
                    raise

        return answer
