"""A fake database or service on a host of its own, behind the links of a virtual network."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from contextvars import Context
from copy import deepcopy
from functools import partial
from typing import Any

from rapid._member.process.environment import Environment, current, environment
from rapid.testing.engine.connections import Pipe
from rapid.testing.engine.wires import VirtualHost

type Call = Callable[[], object]


class Remote:
    """A proxy for an object on another virtual host. Each method call is async and crosses the network."""

    def __init__(self, target: object, host: VirtualHost) -> None:
        self.__target, self.__host = target, host
        self.__sessions: dict[Environment, _Session] = {}

    def __getattr__(self, name: str) -> Callable[..., Awaitable[Any]]:
        if name.startswith("_") or not callable(method := getattr(self.__target, name)):
            raise AttributeError(f"{name!r} is not a public method; read it from the object itself")

        async def call(*arguments: Any, **options: Any) -> Any:
            # copied, so that the two sides share no list or dict, as over a real connection
            request = partial(method, *deepcopy(arguments), **deepcopy(options))
            session = self.__find_session()
            return await (_execute(request) if session is None else session.send(request))

        return call

    def __find_session(self) -> _Session | None:
        """Return the connection of the calling process; None for the test, which has no host."""
        process = environment()
        if process not in self.__sessions:
            for host in self.__host.wires.hosts.values():
                if host.process is process:
                    self.__sessions[process] = _Session(host, self.__host)
        return self.__sessions.get(process)


class _Session:
    """One process's connection. Requests arrive in order, however late, even if their caller has gone."""

    def __init__(self, client: VirtualHost, server: VirtualHost) -> None:
        self._client, self._server = client, server
        self._loop = asyncio.get_running_loop()
        self._requests = Pipe(client, server, self._accept, lambda: None)
        self._responses = Pipe(server, client, lambda settle: settle(), lambda: None)
        client.wires.connections[self] = None

    async def send(self, request: Call) -> Any:
        response: asyncio.Future[asyncio.Task[Any]] = asyncio.get_running_loop().create_future()
        self._requests.send((request, response))
        return (await response).result()

    def reconsider(self) -> None:
        self._requests.reconsider()
        self._responses.reconsider()

    def reset(self, host: VirtualHost) -> None:
        # The kernel of a killed process still sends the data that the process has written.
        if host is self._client and host.is_off:
            self._requests.shut(drop=True)

    def _accept(self, item: object) -> None:
        if not isinstance(item, tuple):  # the end of the stream
            return
        request, response = item

        def respond(task: asyncio.Task[Any]) -> None:
            if not task.cancelled() and isinstance(error := task.exception(), AssertionError):
                self._server.wires.scheduler.fail(error)  # the caller may be gone, or catch it
            self._responses.send(lambda: response.done() or response.set_result(task))

        def begin() -> None:
            self._loop.create_task(_execute(request)).add_done_callback(respond)

        context = Context()
        context.run(current.set, self._server.process)
        self._loop.call_soon(begin, context=context)


async def _execute(request: Call) -> Any:
    result = request()
    return deepcopy(await result if inspect.isawaitable(result) else result)
