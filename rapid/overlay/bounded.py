"""A dictionary of bounded size, for anything that peers can make grow."""

from typing import override


class BoundedDict[Key, Value](dict[Key, Value]):
    """Keeps the ``limit`` entries that were assigned last, the oldest first. Only assignment is bounded."""

    def __init__(self, limit: int) -> None:
        super().__init__()
        self._limit = limit

    @override
    def __setitem__(self, key: Key, value: Value) -> None:
        self.pop(key, None)
        super().__setitem__(key, value)
        if len(self) > self._limit:
            del self[next(iter(self))]
