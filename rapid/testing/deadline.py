"""The deadline of a wait in a test, which flap damping can extend."""

import asyncio
import sys
import warnings
from typing import Protocol

from rapid.settings import Settings


class _Network(Protocol):
    @property
    def settings(self) -> Settings: ...

    def _find_damping(self) -> float: ...


class Deadline:
    """The deadline of a test's wait, ``seconds`` from now.

    It is extended by ``rejoin_damping`` if a repeatedly evicted member has to wait before it rejoins.
    """

    def __init__(self, network: _Network, seconds: float) -> None:
        self._network, self._seconds = network, seconds
        self._clock = asyncio.get_running_loop().time
        self._began = self._looked_at = self._clock()
        self._damping = 0.0
        self._is_stretched = False
        """Whether the time would have been over without the damping."""

    def has_passed(self) -> bool:
        """Return whether the time is over. Call it throughout the wait."""
        now = self._clock()
        # checking all members costs more than most conditions
        if now >= self._looked_at + self._network.settings.probe_interval:
            self._looked_at, self._damping = now, max(self._damping, self._network._find_damping())
        self._is_stretched = now - self._began >= self._seconds
        return now - self._began >= self._seconds + self._damping

    def warn_if_stretched(self) -> None:
        """Warn if a wait succeeded only because its deadline was extended for a member's delayed rejoin."""
        if not self._is_stretched:
            return
        frame, level = sys._getframe(), 1
        while frame.f_back and frame.f_globals.get("__name__", "").startswith("rapid.testing"):
            frame, level = frame.f_back, level + 1
        message = (
            f"a wait with a timeout of {self._seconds:g} s passed after {self._clock() - self._began:.1f} s,"
            " only because flap damping extended it; raise the timeout, or set rejoin_damping=0"
        )
        try:
            warnings.warn(message, RuntimeWarning, stacklevel=level)
        except RuntimeWarning as warning:
            # the extension is documented, so a suite that turns warnings into errors must keep passing
            warnings.showwarning(warning, RuntimeWarning, frame.f_code.co_filename, frame.f_lineno)
