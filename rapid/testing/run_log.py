"""Keeps the runs that only search for the fewest faults out of the log of a test."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from typing import Any

discard_output: ContextVar[Callable[[], object]] = ContextVar("discard_output", default=lambda: None)
"""Drops what the present test has printed. The pytest plugin sets it."""


class RunLog:
    """The log that pytest has captured up to one moment, such as the start of the first run."""

    def __init__(self) -> None:
        handlers: list[Any] = list(filter(_is_capturing, logging.root.handlers))
        self._captured = [(one, list(one.records), one.stream.getvalue()) for one in handlers]

    def restore(self) -> None:
        """Drop what pytest has captured since."""
        for handler, records, text in self._captured:
            handler.records[:] = records
            handler.stream.truncate(handler.stream.seek(0))
            handler.stream.write(text)

    @contextmanager
    def replacing(self) -> Iterator[None]:
        """Let a run take the place of all earlier ones."""
        discard_output.get()()
        self.restore()
        yield

    @contextmanager
    def searching(self) -> Iterator[None]:
        """Let a run leave no record in a stream, a file or the report. It may still read its ``caplog``."""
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
