"""The library's log: the standard logger ``rapid``, or structlog's where the application has configured that.

Handlers run on a separate thread, so that a handler that blocks or raises delays nothing else. They see the
context variables of the code that logged. Without a logging configuration, only errors and problems of the
application's work (:meth:`Log.report`) are printed.

This module imports structlog only after the application has: the import would take a third of a member's
start-up time.
"""

import logging
import sys
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from types import FrameType
from typing import Any

lazy import structlog

from rapid._base.log_context import bind_context
from rapid._base.log_thread import LIMIT, LogThread

LOGGER = logging.getLogger("rapid")
LOGGER.addHandler(logging.NullHandler())

DROPPED = "log records were dropped: the application's handlers are too slow, or have raised"
"""The event that reports the number of dropped records."""

METHODS = {
    logging.DEBUG: "debug",
    logging.INFO: "info",
    logging.WARNING: "warning",
    logging.ERROR: "error",
}
"""The names of structlog's methods for each level. They stay the same if the application renames a level."""


class Log:
    """Logs events with their fields, from any thread. It never blocks or raises.

    The field ``exc_info``, if given, must be an exception object.
    """

    def __init__(self, limit: int = LIMIT) -> None:
        self.queued = True
        """Whether handlers run on the log's thread. Otherwise they run synchronously, for tests."""
        self.tap: Callable[[int, str, dict[str, Any]], bool] | None = None
        """A hook for tests that receives each event first, and returns whether to emit it."""
        self._thread = LogThread(partial(_report_dropped, self), limit)
        self.flush = self._thread.flush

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
        if self.tap is not None:
            return True
        return _is_enabled_in_structlog(level) if _uses_structlog() else LOGGER.isEnabledFor(level)

    @property
    def is_configured(self) -> bool:
        """Whether the application has set up logging, so that no event is printed to standard error."""
        return self.tap is not None or _uses_structlog() or _has_receiver(LOGGER, logging.CRITICAL)

    def flushed(self) -> Future[None] | None:
        """Return a future that completes once the queued records are handled; None if there is no queue."""
        return self._thread.flushed() if self.queued and self._thread.is_running else None

    def relay(self, logger: logging.Logger, handle: Callable[[], None], level: int) -> None:
        """Call ``handle`` to emit a logger's record, on the log's thread if a handler could block."""
        if _has_receiver(logger, level):
            self._submit(handle, level)
        elif logger.hasHandlers():  # otherwise the standard library would print the record
            # no handler takes it, but monitoring that patches the logger, as sentry-sdk does, must see it
            handle()

    def _log(self, level: int, event: str, fields: dict[str, Any], *, last_resort: bool = False) -> None:
        try:
            if fields.get("reason") is not None:
                fields["reason"] = str(fields["reason"])  # callers may pass a Reason, and handlers get text
            if self.tap is not None and not self.tap(level, event, fields):
                return
            if _uses_structlog():
                if _is_enabled_in_structlog(level):
                    self._submit(partial(_emit_structured, level, event, fields), level)
            elif LOGGER.isEnabledFor(level):
                # made here, with the time, the thread and the line of the caller
                record = _record(level, event, fields, sys._getframe(2))
                if not LOGGER.hasHandlers():  # dictConfig removes the one that was added at the import
                    LOGGER.addHandler(logging.NullHandler())
                self.relay(LOGGER, partial(LOGGER.handle, record), level)
                is_urgent = last_resort or level >= logging.ERROR
                if is_urgent and logging.lastResort and not _has_receiver(LOGGER, logging.CRITICAL):
                    self._submit(partial(logging.lastResort.emit, record), level)
        except BaseException:
            # a record factory of the application, or its monitoring, has raised
            self._thread.drop()

    def _submit(self, emit: Callable[[], None], level: int) -> None:
        if self.queued:
            self._thread.submit(bind_context(emit, level))
        else:
            self._thread.call(emit)


class BoundLog:
    """Logs events that all begin with the same fields. ``bind`` returns a copy with further fields."""

    def __init__(self, **fields: Any) -> None:
        # a partial has no frame, so a record still names the line of the caller
        self.debug: Callable[..., None] = partial(log.debug, **fields)
        self.info: Callable[..., None] = partial(log.info, **fields)
        self.warning: Callable[..., None] = partial(log.warning, **fields)
        self.report: Callable[..., None] = partial(log.report, **fields)
        self.bind: Callable[..., BoundLog] = partial(BoundLog, **fields)


def _report_dropped(log: Log, records: int) -> None:
    log.warning(DROPPED, records=records)


def _has_receiver(source: logging.Logger, level: int) -> bool:
    """Return whether an application's handler, or a filter on ``LOGGER``, gets records of this level."""
    if source is LOGGER and source.filters:  # a filter may record the events that it sees
        return True
    logger: logging.Logger | None = source
    while logger is not None:
        for handler in logger.handlers:
            if level >= handler.level and not isinstance(handler, logging.NullHandler):
                return True
        logger = logger.parent if logger.propagate else None
    return False


def _uses_structlog() -> bool:
    # another thread may be in the middle of importing it
    is_configured = getattr(sys.modules.get("structlog"), "is_configured", None)
    return is_configured is not None and is_configured()


def _is_enabled_in_structlog(level: int) -> bool:
    """Return whether structlog may log this level.

    Only a filtering logger can tell. Other loggers filter later, on the log's thread.
    """
    if level == logging.DEBUG < LOGGER.level:  # structlog passes all levels by default
        return False
    wrapper = structlog.get_config()["wrapper_class"]
    if not hasattr(wrapper, "is_enabled_for") or issubclass(wrapper, structlog.stdlib.BoundLogger):
        return True
    return bool(wrapper(None, (), {}).is_enabled_for(level))


def _emit_structured(level: int, event: str, fields: dict[str, Any]) -> None:
    wrapper = structlog.get_config()["wrapper_class"]
    if isinstance(wrapper, type) and issubclass(wrapper, structlog.stdlib.AsyncBoundLogger):
        # its methods are coroutines, which this thread cannot await
        plain = structlog.stdlib.BoundLogger
        logger = structlog.wrap_logger(None, wrapper_class=plain, logger_factory_args=("rapid",))
    else:
        logger = structlog.get_logger("rapid")
    getattr(logger, METHODS[level])(event, **fields, logger=LOGGER.name)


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
