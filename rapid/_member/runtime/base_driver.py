"""Gives a member or a client its place on the library's thread, and ends it exactly once."""

import asyncio
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future

from rapid._base.concurrency.futures import submit, uncancellable_future
from rapid._base.log import log
from rapid._member.process.environment import Environment, environment
from rapid._member.runtime.options import Options
from rapid._member.transport.transport import Transport
from rapid.errors import StateError
from rapid.overlay.member import Endpoint


class BaseDriver(ABC):
    """Runs :meth:`_serve` on the library's thread until :meth:`stop` is called or it raises.

    ``ended(error)`` is called once at the end, on that thread: with the exception, or None.
    """

    def __init__(self, options: Options, ended: Callable[[BaseException | None], None]) -> None:
        self._options = options
        self._ended = ended
        self._counts: Counter[str] = Counter()
        self._stopping = asyncio.Event()
        self._error: BaseException | None = None
        self._transport: Transport | None = None
        self._limit: asyncio.TimerHandle | None = None
        self._finished: Future[None] = uncancellable_future()
        self._bound: Future[Endpoint] = uncancellable_future()
        self.environment: Environment = environment()
        """The clocks and the randomness of the process that the member belongs to."""
        self._loop_thread = self.environment.library_loop()
        self._loop = self._loop_thread.enter(self._lost)

    def start(self, listen: Endpoint, advertise: Endpoint | None) -> Future[Endpoint]:
        """Start, exactly once. The result is the endpoint that other members use for this process.

        The future fails with :class:`BindError` when the port cannot be bound, with :class:`TLSError` when
        the certificates are not valid, and with :class:`StateFileError` when the state cannot be read; the
        driver has then ended.
        """
        submit(self._main(listen, advertise), self._loop)
        return self._bound

    def stop(self, within: float = 0.0) -> Future[None]:
        """Stop after ``within`` seconds, by default at once. The future is done when the port is free.

        Thread-safe, and may be called repeatedly: only the first delay counts, but 0 always stops at once.
        """
        self.call(lambda: self._stop(within))
        return self._finished

    @property
    def transport(self) -> Transport:
        """The transport, once the port is bound."""
        assert self._transport is not None, "start() has bound the port"
        return self._transport

    @property
    def is_stopping(self) -> bool:
        """Whether the driver is stopping, and so passes no more inputs to the node."""
        return self._stopping.is_set()

    def counts(self) -> Counter[str]:
        """Return a copy of the counters. Thread-safe."""
        return Counter(dict(self._counts))  # copying a dict is atomic, adding two is not

    def call(self, function: Callable[[], object]) -> None:
        """Schedule a function on the driver's event loop; ignored once the driver has ended. Thread-safe."""
        if not self._finished.done():
            self._loop.call_soon_threadsafe(function)

    def call_later(self, delay: float, function: Callable[[], object]) -> None:
        """Schedule a function on the driver's event loop after ``delay`` seconds. Thread-safe."""
        self.call(lambda: self._loop.call_later(delay, function))

    # the remaining methods run on the driver's thread

    @abstractmethod
    async def _serve(self, listen: Endpoint, advertise: Endpoint | None) -> None:
        """Complete ``_bound``, run until ``_stopping`` is set, and close the transport."""

    @abstractmethod
    def _clean_up(self) -> None:
        """Close the open files, also if the event loop has stopped for good."""

    async def _main(self, listen: Endpoint, advertise: Endpoint | None) -> None:
        try:
            await self._serve(listen, advertise)
        except BaseException as error:
            self._error = self._error or error
            if self._bound.done():
                log.exception("the member failed and is closed", listen=str(listen))
        finally:
            self._loop_thread.leave(self._lost)
            self._end()

    def _lost(self, error: BaseException | None) -> None:
        """End the driver without a clean shutdown, because the library's event loop has stopped for good."""
        self._error = self._error or error
        if self._transport is not None:
            self._transport.abandon()
        self._end()

    def _end(self) -> None:
        if self._finished.done():
            return
        try:
            self._clean_up()
        finally:  # callers that wait for the end are notified even if closing has failed
            if not self._bound.done():
                self._bound.set_exception(
                    self._error or StateError("the member was closed before it listened")
                )
            self._ended(self._error)
            self._finished.set_result(None)

    def _stop(self, within: float) -> None:
        if within <= 0:
            self._stopping.set()
        elif self._limit is None:
            self._limit = self._loop.call_later(within, self._stopping.set)
