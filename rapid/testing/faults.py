"""Defines :class:`Fault`, a planned fault, and :class:`ActiveFault`, a fault in effect."""

from collections.abc import Callable, Iterable
from dataclasses import KW_ONLY, dataclass
from math import inf
from typing import Self, override

from rapid._base.arguments import require_number
from rapid.durations import require_seconds
from rapid.errors import SettingsError
from rapid.testing.located import Located


@dataclass(frozen=True, repr=False)
class Fault:
    """One fault for :meth:`VirtualNetwork.inject_faults`. The report of a failure prints these."""

    kind: str
    """One of the ``kinds`` of :meth:`VirtualNetwork.inject_faults`."""
    hosts: Located | Iterable[Located] | None
    """The victims: a name such as ``"m2"``, a member, or a list. For a fault of links, None means all."""
    _: KW_ONLY
    at: float
    """Seconds from the call to the fault."""
    seconds: float
    """How long it lasts."""
    to: Located | Iterable[Located] | None = None
    """For ``"cut"``, ``"firewall"``, ``"reject"``, ``"egress"`` and ``"mtu"``, the receivers that ``hosts``
    do not reach; None means all."""
    amount: float | None = None
    """The fraction for ``"loss"``, the maximum delay in seconds for ``"slow"``, the rate for ``"drift"``, the
    seconds for ``"jump"``, or the bytes for ``"mtu"``."""

    def __post_init__(self) -> None:
        for name in ("at", "seconds"):
            if not 0 <= (value := require_seconds(name, getattr(self, name))) < inf:
                raise SettingsError(name, f"expected a finite number of seconds, at least 0, got {value!r}")
            object.__setattr__(self, name, value)
        if self.amount is not None:
            require_number("amount", self.amount)

    @override
    def __repr__(self) -> str:
        fields = {"to": self.to, "at": self.at, "seconds": self.seconds, "amount": self.amount}
        given = ", ".join(f"{name}={value!r}" for name, value in fields.items() if value is not None)
        return f"Fault({self.kind!r}, {self.hosts!r}, {given})".replace("'", '"')


class ActiveFault:
    """A fault that has begun. Call :meth:`end`, or use it in a ``with`` block, to end this fault alone."""

    def __init__(
        self, kind: str, hosts: tuple[str, ...], clock: Callable[[], float], undo: Callable[[], object]
    ) -> None:
        self.kind: str = kind
        """The method that began it, such as ``"crash"`` or ``"cut"``."""
        self.hosts: tuple[str, ...] = hosts
        """The addresses that were passed to that method."""
        self.began: float = clock()
        """When the fault began. In virtual time, the clock is :attr:`VirtualNetwork.now`."""
        self.ended: float = inf
        """When the fault ended; ``inf`` while it is active."""
        self.killed: tuple[str, ...] = ()
        """The addresses of the processes that a stop had to kill, because they outlasted its ``grace``."""
        self._clock, self._undo = clock, undo

    def end(self) -> None:
        """End this fault and no other. After a crash the program starts again. Idempotent."""
        if self.ended == inf:
            self._expire()
            self._undo()

    def _expire(self) -> None:
        """Mark the fault as ended without undoing it, because another call has already done that."""
        self.ended = min(self.ended, self._clock())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.end()

    @override
    def __repr__(self) -> str:
        return f"<{self.kind} of {', '.join(self.hosts) or 'all'} from {self.began:.3f} to {self.ended:.3f}>"
