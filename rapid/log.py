"""The library's log: the standard logger ``rapid``, or structlog's where the application has configured that.

Without a logging configuration, only errors and problems of the application's work (:meth:`Log.report`) are
printed, to standard error. Any other event that no handler would take costs a few comparisons: no thread is
started, and structlog is not imported. The rest is emitted on a separate thread, so that a handler that
blocks or raises holds up nothing else.

structlog is used only where the application has configured it, and so has imported it. To import it here
takes as long as a third of a member's start, or more than all of it where rich is installed, and would
happen on a thread: a child that is forked meanwhile could never import it.
"""

from __future__ import annotations

import atexit
import logging
import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from queue import Empty, SimpleQueue
from types import FrameType
from typing import Any

LOGGER = logging.getLogger("rapid")
LOGGER.addHandler(logging.NullHandler())

LIMIT = 1000
"""Records that wait for the thread; further records are dropped and counted."""
IDLE = 1.0
"""Seconds after the last record that the thread ends."""
FLUSH_TIMEOUT = 0.5
"""Seconds that the end of a process or of a member waits for what was logged before."""
DROPPED = "log records were dropped: the application's handlers are too slow, or have raised"
"""The event that reports the number of dropped records."""

METHODS = {
    logging.DEBUG: "debug",
    logging.INFO: "info",
    logging.WARNING: "warning",
    logging.ERROR: "error",
}
"""What structlog's loggers call the levels, whatever the application has named them."""

Emit = Callable[[], None]


class Log:
    """Takes an event and its fields, at the usual levels, from any thread. It never blocks, nor raises.

    ``exc_info`` is an exception. ``records`` count as dropped when their handlers have raised, too.
    """

    def __init__(self, limit: int = LIMIT) -> None:
        self.configure: Callable[[], None] | None = None
        """Called once, with the first record, to configure structlog."""
        self.lowest = logging.NOTSET
        """The level below which nothing is logged before ``configure`` was called."""
        self.queued = True
        """Whether a thread of its own emits what is logged. Otherwise that happens at once, for tests."""
        self.tap: Callable[[int, str, dict[str, Any]], bool] | None = None
        """Sees each event first, for the timeline of a test, and returns whether it is emitted."""
        self._limit = limit
        self._at_exit = False
        self._reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        """Start with an empty queue and no thread, as a forked child must."""
        self._lock = threading.RLock()
        self._queue: SimpleQueue[Emit | Future[None]] = SimpleQueue()
        self._thread: threading.Thread | None = None
        self._dropped = 0

    def debug(self, event: str, **fields: Any) -> None:
        self._log(logging.DEBUG, event, fields)

    def info(self, event: str, **fields: Any) -> None:
        self._log(logging.INFO, event, fields)

    def warning(self, event: str, **fields: Any) -> None:
        self._log(logging.WARNING, event, fields)

    def error(self, event: str, **fields: Any) -> None:
        self._log(logging.ERROR, event, fields)

    def exception(self, event: str, **fields: Any) -> None:
        """Log an error with the exception that is being handled."""
        self._log(logging.ERROR, event, {**fields, "exc_info": sys.exception()})

    def report(self, level: int, event: str, **fields: Any) -> None:
        """Log a problem of the application's work. Without any handler, print it to standard error."""
        self._log(level, event, fields, last_resort=True)

    def is_enabled_for(self, level: int) -> bool:
        """Return whether events of this level are used, so that callers can skip costly fields."""
        return self.tap is not None or self._is_emitted(level)

    def _is_emitted(self, level: int) -> bool:
        if self.configure is not None:
            return level >= self.lowest
        if _is_structlog_configured():
            return not _is_left_out_by_structlog(level)
        return LOGGER.isEnabledFor(level) and _would_be_taken(level)

    def relay(self, logger: logging.Logger, handle: Emit, level: int) -> None:
        """Emit another library's record on the log's thread, unless no handler would take it."""
        if _would_be_taken(level, logger):
            self._hand_over(handle)

    def flush(self, timeout: float = FLUSH_TIMEOUT) -> bool:
        """Wait until all queued records are emitted, and return whether that happened in time."""
        flushed = self.flushed()
        try:
            flushed.result(timeout)
        except TimeoutError:
            return False
        return True

    def flushed(self) -> Future[None]:
        """Return a future that is done when all queued records are emitted."""
        flushed: Future[None] = Future()
        flushed.set_running_or_notify_cancel()
        with self._lock:
            if self._thread is not None and self.tap is None:  # virtual time waits for no thread
                self._queue.put(flushed)
                return flushed
        flushed.set_result(None)
        return flushed

    def _log(self, level: int, event: str, fields: dict[str, Any], *, last_resort: bool = False) -> None:
        try:
            if self.tap is not None and not self.tap(level, event, fields):
                return
            if not self._is_emitted(level):
                is_urgent = last_resort or level >= logging.ERROR
                unconfigured = is_urgent and self.configure is None and not _is_structlog_configured()
                if unconfigured and LOGGER.isEnabledFor(level) and not _would_be_taken(logging.CRITICAL):
                    self._print(_record(level, event, fields, sys._getframe(2)))
                return
            if self.configure is not None or _is_structlog_configured():
                self._hand_over(lambda: self._emit_structured(level, event, fields))
            else:
                # made here, with the time, the thread and the line of the caller
                record = _record(level, event, fields, sys._getframe(2))
                self._hand_over(lambda: LOGGER.handle(record))
        except BaseException:
            # a filter or a record factory of the application has raised
            self._drop(1)

    def _print(self, record: logging.LogRecord) -> None:
        if (handler := logging.lastResort) is not None:
            self._hand_over(lambda: handler.emit(record))

    def _hand_over(self, emit: Emit) -> None:
        if not self.queued:
            self._emit(emit)
            return
        # nobody holds the lock for longer than a moment
        with self._lock:
            if self._queue.qsize() >= self._limit or not self._start_thread():
                self._dropped += 1
            else:
                self._queue.put(emit)

    def _start_thread(self) -> bool:
        """Start the thread if necessary, and return whether it runs. The lock must be held."""
        if self._thread is None:
            if sys.is_finalizing():
                return False  # the start of a thread would never return
            thread = threading.Thread(target=self._run, name="rapid log", daemon=True)
            try:
                thread.start()
            except RuntimeError:
                return False
            self._thread = thread
            if not self._at_exit:
                self._at_exit = True
                atexit.register(self.flush)
        return True

    def _drop(self, records: int) -> None:
        with self._lock:
            self._dropped += records

    # on the thread

    def _run(self) -> None:
        while True:
            try:
                item = self._queue.get(timeout=IDLE)
            except Empty:
                with self._lock:
                    if self._queue.empty():
                        self._thread = None
                        return
                continue
            if isinstance(item, Future):
                item.set_result(None)
                continue
            if self._emit(item) and self._dropped and self._queue.qsize() < self._limit:
                with self._lock:
                    dropped, self._dropped = self._dropped, 0
                _report_dropped(self, dropped)

    def _emit(self, emit: Emit) -> bool:
        """Emit a record, and return whether its handlers succeeded."""
        try:
            emit()
        except BaseException:
            self._drop(1)
            return False
        return True

    def _emit_structured(self, level: int, event: str, fields: dict[str, Any]) -> None:
        import structlog

        configure, self.configure = self.configure, None
        if configure is not None:
            configure()
        wrapper = structlog.get_config()["wrapper_class"]
        if isinstance(wrapper, type) and issubclass(wrapper, structlog.stdlib.AsyncBoundLogger):
            # its methods are coroutines, which this thread cannot await
            plain = structlog.stdlib.BoundLogger
            logger = structlog.wrap_logger(None, wrapper_class=plain, logger_factory_args=("rapid",))
        else:
            logger = structlog.get_logger("rapid")
        getattr(logger, METHODS[level])(event, **fields)


def _report_dropped(log: Log, records: int) -> None:
    log.warning(DROPPED, records=records)


def _is_structlog_configured() -> bool:
    structlog = sys.modules.get("structlog")
    return structlog is not None and structlog.is_configured()


def _is_left_out_by_structlog(level: int) -> bool:
    """Return whether the application's configuration of structlog filters out this level."""
    import structlog

    # filtering loggers share one no-op function for all disabled levels
    nothing = structlog.make_filtering_bound_logger(logging.CRITICAL).debug
    return getattr(structlog.get_config()["wrapper_class"], METHODS[level], None) is nothing


def _would_be_taken(level: int, by: logging.Logger = LOGGER) -> bool:
    """Return whether one of the application's handlers would receive a record of this level.

    Without one, the standard library's handler of last resort would print it.
    """
    for method in (by.handle, by.callHandlers):
        # monitoring may have put a function of its own in the place of these, as sentry-sdk does
        if getattr(method, "__globals__", None) is not vars(logging):
            return True
    if by is LOGGER and by.filters:
        # a filter may record the events that it sees
        return True
    logger: logging.Logger | None = by
    while logger is not None:
        for handler in logger.handlers:
            if level >= handler.level and not isinstance(handler, logging.NullHandler):
                return True
        logger = logger.parent if logger.propagate else None
    return False


def _record(level: int, event: str, fields: dict[str, Any], caller: FrameType) -> logging.LogRecord:
    """Create a record that has the event and its fields in its message and as attributes."""
    fields = dict(fields)
    error: BaseException | None = fields.pop("exc_info", None)
    message = " ".join([event, *(f"{name}={_format_value(value)}" for name, value in fields.items())])
    exc_info = None if error is None else (type(error), error, error.__traceback__)
    code = caller.f_code
    record = LOGGER.makeRecord(
        LOGGER.name, level, code.co_filename, caller.f_lineno, message, (), exc_info, code.co_name
    )
    # as `extra`, these would raise if the application's record factory has set the same attributes
    vars(record).update(event=event, fields=fields)
    return record


def _format_value(value: object) -> str:
    if isinstance(value, list):
        return f"[{','.join(map(_format_value, value))}]"
    text = str(value)
    return text if text and text.isprintable() and " " not in text else repr(text)


log = Log()
flush, flushed = log.flush, log.flushed


def configured_by(configure: Callable[[], None], lowest: int = logging.NOTSET) -> None:
    """Configure structlog at its first use. This is for programs such as the agent, not for libraries.

    ``lowest`` is the level below which that configuration leaves everything out.
    """
    log.configure, log.lowest = configure, lowest
