"""An application that keeps its handlers by their paths."""

from collections.abc import Callable
from typing import Any

Handler = Callable[..., Any]


class Flask:
    def __init__(self, name: str) -> None:
        self.handlers: dict[str, Handler] = {}

    def get(self, path: str) -> Callable[[Handler], Handler]:
        return lambda handler: self.handlers.setdefault(path, handler)
