"""When a non-voter resends its reports. It compares no digests, so nothing tells it that one was lost."""

from math import inf

from rapid.detection.backoff import backoff
from rapid.overlay.configuration import Configuration
from rapid.protocol.epoch import audience
from rapid.settings import Settings


class ResendBackoff:
    """Spaces out a non-voter's resends of its reports: the pause grows until there is a new report."""

    def __init__(self, configuration: Configuration, settings: Settings) -> None:
        self._configuration = configuration
        self._settings = settings
        self._count, self._next_at = 0, -inf

    def reset(self) -> None:
        self._count, self._next_at = 0, -inf

    def take_turn(self, now: float) -> bool:
        """Return whether the pause is over, and if so, begin the next one."""
        if now < self._next_at:
            return False
        longest = audience.longest_pause(self._configuration, self._settings)
        self._next_at = now + backoff(self._settings.probe_interval, self._count, longest)
        self._count += 1
        return True
