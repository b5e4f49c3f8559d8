"""Prints the library's log on standard error, for the commands that run a member."""

import logging
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import override

lazy from structlog.dev import ConsoleRenderer, plain_traceback

from rapid._base.log import LOGGER, METHODS, log
from rapid._tools.agent.printable import printable


class _Lines(logging.Handler):
    """Prints one line for each event, and its traceback."""

    @override
    def emit(self, record: logging.LogRecord) -> None:
        fields = {**vars(record)["fields"], "event": vars(record)["event"]}
        # no value may begin a new line, and there are no colours that text from other members could imitate
        line = {name: printable(value) if isinstance(value, str) else value for name, value in fields.items()}
        line["level"] = METHODS[record.levelno]
        line["timestamp"] = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(record.created))
        line["exc_info"] = record.exc_info
        render = ConsoleRenderer(colors=False, exception_formatter=plain_traceback)
        sys.stderr.write(render(None, line["level"], line) + "\n")
        sys.stderr.flush()


@contextmanager
def printed_log() -> Iterator[None]:
    """Print logged warnings and errors to standard error inside the ``with`` statement."""
    handler, propagates = _Lines(logging.WARNING), LOGGER.propagate
    LOGGER.addHandler(handler)
    LOGGER.propagate = False
    try:
        yield
    finally:
        log.flush()
        LOGGER.propagate = propagates
        LOGGER.removeHandler(handler)
