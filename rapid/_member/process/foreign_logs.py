"""Relays what gRPC and asyncio log on the library's thread, so that no handler can block it."""

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import override

from rapid._base.log import log

LOGGERS = ("asyncio", "concurrent.futures", "grpc._cython.cygrpc", "grpc.aio._call")
"""The loggers of the code that runs on the library's thread. Child loggers do not inherit filters."""


class _Relay(logging.Filter):
    """A filter that passes its creating thread's records to the log's thread, and lets others through."""

    def __init__(self, logger: logging.Logger) -> None:
        super().__init__()
        self._logger, self._thread = logger, threading.get_ident()
        self._relaying: set[int] = set()

    @override
    def filter(self, record: logging.LogRecord) -> bool:
        if threading.get_ident() != self._thread or id(record) in self._relaying:
            return True
        log.relay(self._logger, lambda: self._handle(record), record.levelno)
        return False

    def _handle(self, record: logging.LogRecord) -> None:
        self._relaying.add(id(record))
        try:
            # handle() applies the remaining filters as well
            self._logger.handle(record)
        finally:
            self._relaying.discard(id(record))


@contextmanager
def relayed() -> Iterator[None]:
    """Relay the records that other libraries log on this thread, so that no handler runs on it."""
    relays = {logger: _Relay(logger) for logger in map(logging.getLogger, LOGGERS)}
    for logger, relay in relays.items():
        logger.filters = [relay, *logger.filters]  # first, or the others would be asked twice
    try:
        yield
    finally:
        for logger, relay in relays.items():
            logger.filters = [one for one in logger.filters if one is not relay]
