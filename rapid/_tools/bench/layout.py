"""How a cluster is made to fit one machine: several members share a process, and timers are slowed."""

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise
from typing import override


@dataclass(frozen=True, slots=True)
class Layout:
    """The most members in one process, and the factor by which all timers are multiplied."""

    members_per_process: int = 1
    slow: float = 1.0

    @classmethod
    def of(cls, options: Mapping[str, float]) -> Layout:
        """Return the layout of a run with these options."""
        return cls(int(options.get("members_per_process", 1)), options.get("slow", 1.0))

    @property
    def is_plain(self) -> bool:
        """Whether each member is a process with its usual timers."""
        return self == Layout()

    def as_options(self) -> dict[str, float]:
        """Return the options to store with a run, which keep it apart from runs with another layout."""
        return {} if self.is_plain else {"members_per_process": self.members_per_process, "slow": self.slow}

    def divide(self, nodes: int, voters: int, victims: int) -> list[range]:
        """Return the indexes of the members of each process.

        The seed has its own process, and so has each of a few ``voters``. The last ``victims`` members share
        none with a survivor.
        """
        alone, survivors = min(max(1, voters), nodes), nodes - victims
        shared = range(alone, survivors, self.members_per_process)
        doomed = range(survivors, nodes, self.members_per_process)
        return [range(*ends) for ends in pairwise(sorted({*range(alone + 1), *shared, *doomed, nodes}))]

    def annotate(self, name: str) -> str:
        """Append this layout to a name, unless members have separate processes and default timers."""
        return name if self.is_plain else f"{name} ({self})"

    @override
    def __str__(self) -> str:
        count = self.members_per_process
        sharing = "1 member per process" if count == 1 else f"{count} members per process"
        return sharing if self.slow == 1 else f"{sharing}, timers slowed {self.slow:g} times"
