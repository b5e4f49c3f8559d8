"""The end of a wait in a test."""

from __future__ import annotations

import asyncio
from typing import Protocol

from rapid.settings import Settings


class _Network(Protocol):
    @property
    def settings(self) -> Settings: ...

    def _find_damping(self) -> float: ...


class Deadline:
    """Passes after ``seconds``, and a period of flap damping later if that keeps a member out meanwhile."""

    def __init__(self, network: _Network, seconds: float) -> None:
        self._network, self._seconds = network, seconds
        self._clock = asyncio.get_running_loop().time
        self._began = self._looked_at = self._clock()
        self._damping = 0.0

    def has_passed(self) -> bool:
        """Return whether the time is over. Call it throughout the wait."""
        now = self._clock()
        # a look at all members costs more than most conditions
        if now >= self._looked_at + self._network.settings.probe_interval:
            self._looked_at, self._damping = now, max(self._damping, self._network._find_damping())
        return now - self._began >= self._seconds + self._damping
