"""Applies a decided cut in steps, so that a large one does not block the node's other inputs."""

from collections.abc import Callable
from math import inf

from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.steps import PAUSE, Computation

type Apply = Callable[[Configuration, Cut], Configuration]


class Applier:
    """Applies a decided cut in short steps, to compute the next configuration. A small cut takes one.

    Until the last step the member stays in its decided epoch, as if the decision were still on its way.
    ``due`` is the time of the next step. ``apply``, if given, replaces the steps by one call.
    """

    def __init__(self, apply: Apply | None = None) -> None:
        self._apply = apply
        self._pending: tuple[Configuration, Computation[Configuration]] | None = None
        self.due: float = inf

    def has_begun(self, configuration: Configuration) -> bool:
        """Return whether the successor of this configuration is partly computed."""
        return self._pending is not None and self._pending[0] is configuration

    def advance(self, configuration: Configuration, cut: Cut, now: float) -> Configuration | None:
        """Run a step if one is due. Return the successor after the last step, and None before."""
        if self._apply is not None:
            return self._apply(configuration, cut)
        if self._pending is None or not self.has_begun(configuration):
            self._pending = configuration, Computation(configuration.apply_in_steps(cut))
        elif now < self.due:
            return None
        computation = self._pending[1]
        if not computation.advance():
            self.due = now + PAUSE
            return None
        self.cancel()
        return computation.result

    def cancel(self) -> None:
        """Discard the partial result, if any."""
        self._pending, self.due = None, inf
