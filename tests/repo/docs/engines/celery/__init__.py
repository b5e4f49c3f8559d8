"""An application whose tasks are functions."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any


class Celery:
    def __init__(self, name: str, *, broker: str, backend: str) -> None:
        self.conf = SimpleNamespace()

    def task(self, function: Callable[..., Any]) -> Callable[..., Any]:
        return function
