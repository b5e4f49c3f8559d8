"""A process that resumes from a state file tells its observers, since its node id does not."""

from __future__ import annotations

from math import inf

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context

RESUMED = 1 << 63
"""The sequence number of a probe whose sender has just resumed. Older releases answer it like any other."""
ATTEMPTS = 4
"""How often an observer that does not answer is told."""


class Resumption:
    """Probes this member's observers until each has answered. ``due`` is the next time to :meth:`wake`."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._untold: dict[Endpoint, None] = {}
        self._attempts = 0
        self.due = inf

    def begin(self, configuration: Configuration, now: float) -> None:
        """Start to tell the observers. A voter on its seat has none, and returns with new edges."""
        me = self._context.me
        if me in configuration:
            self._untold = dict.fromkeys(one for one in configuration.observers(me) if one != me)
            self.due = now

    def on_heard(self, peer: Endpoint) -> None:
        """Record an answer. It follows the first probe, which went first on that connection."""
        self._untold.pop(peer, None)

    def wake(self, configuration: Configuration, now: float) -> None:
        """Tell the observers that have not answered, if it is time to."""
        if now < self.due:
            return
        for observer in filter(None, map(configuration.member, self._untold)):
            self._context.probe(observer, RESUMED)
        self._attempts += 1
        goes_on = self._untold and self._attempts < ATTEMPTS
        self.due = now + self._context.settings.probe_timeout if goes_on else inf
