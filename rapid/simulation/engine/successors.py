"""Applies decided cuts once for all members of a world."""

from typing import Final

from rapid.overlay.configuration import Configuration, ConfigurationDigest
from rapid.overlay.cut import Cut, CutDigest
from rapid.simulation.engine.invariants import Invariants
from rapid.simulation.engine.process import Process
from rapid.simulation.engine.trace import Trace

CONFIGURATIONS_KEPT: Final = 256


class Successors:
    """Applies cuts on behalf of the nodes, so that all members of a view share one configuration object.

    Otherwise worlds with thousands of members would need too much memory.
    """

    def __init__(self, invariants: Invariants, trace: Trace) -> None:
        self.newest: Configuration | None = None
        """The decided configuration with the highest version."""
        self._invariants = invariants
        self._trace = trace
        self._known: dict[tuple[ConfigurationDigest, CutDigest], tuple[Cut, Configuration]] = {}

    def apply(self, process: Process, parent: Configuration, cut: Cut) -> Configuration:
        """Apply a cut that the process has decided, and return the next configuration."""
        epoch = process.node.epoch
        assert epoch is not None
        self._invariants.deciding(process, epoch.agreement.instance, epoch.agreement.proposal, parent, cut)
        key = (parent.digest, cut.digest)
        known = self._known.get(key)
        if known is not None:
            if known[0] is not cut and known[0] != cut:
                # sharing by digest must not hide that two different cuts have the same digest
                self._trace.fail("I3", f"{process} decides another cut with the digest {cut.digest}")
            return known[1]
        successor = parent.apply(cut)
        self._known[key] = (cut, successor)
        if self.newest is None or successor.version > self.newest.version:
            self.newest = successor
        if len(self._known) > CONFIGURATIONS_KEPT:
            del self._known[next(iter(self._known))]
        return successor
