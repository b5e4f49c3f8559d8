"""The signals of a worker process; a test calls what is connected."""

from collections.abc import Callable
from typing import Any


class Signal:
    def connect(self, receiver: Callable[..., Any]) -> Callable[..., Any]:
        return receiver


worker_process_init = Signal()
worker_process_shutdown = Signal()
