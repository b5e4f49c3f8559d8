"""Keeps the extra runs that shrink a failure out of a test's captured log and output."""

import logging
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from typing import Any

discard_output: ContextVar[Callable[[], object]] = ContextVar("discard_output", default=lambda: None)
"""A function that discards the current test's captured output. The pytest plugin sets it."""


class RunLog:
    """A snapshot of the log that pytest has captured, which can be restored after a run."""

    def __init__(self) -> None:
        handlers: list[Any] = list(filter(_is_capturing, logging.root.handlers))
        self._captured = [(one, list(one.records), one.stream.getvalue()) for one in handlers]

    def restore(self) -> None:
        """Drop the log records that pytest has captured since the snapshot."""
        for handler, records, text in self._captured:
            handler.records[:] = records
            handler.stream.truncate(handler.stream.seek(0))
            handler.stream.write(text)

    @contextmanager
    def replacing(self) -> Iterator[None]:
        """Discard the captured log and output of earlier runs, so that only this run is reported."""
        discard_output.get()()
        self.restore()
        yield

    @contextmanager
    def searching(self) -> Iterator[None]:
        """Keep a run's log out of streams, files and pytest's report. The run can still read ``caplog``."""
        loggers = [logging.root, *logging.root.manager.loggerDict.values()]
        handlers = [logging.lastResort, *(one for each in loggers for one in getattr(each, "handlers", ()))]
        with ExitStack() as stack:
            stack.callback(RunLog().restore)
            self.restore()
            for handler in handlers:
                if isinstance(handler, logging.StreamHandler) and not _is_capturing(handler):
                    handler.addFilter(_reject)
                    stack.callback(handler.removeFilter, _reject)
            yield


def _is_capturing(handler: logging.Handler) -> bool:
    return type(handler).__name__ == "LogCaptureHandler" and hasattr(handler, "records")


def _reject(record: logging.LogRecord) -> bool:
    return False
