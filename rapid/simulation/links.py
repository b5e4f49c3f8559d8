"""The conditions of directed links between members. All times are in seconds."""

from dataclasses import dataclass
from math import isfinite
from random import Random
from typing import Protocol

from rapid.simulation.errors import ScenarioError


class Distribution(Protocol):
    """A distribution of delays: :class:`Uniform`, :class:`LongTail`, or a class of your own."""

    def sample(self, rng: Random) -> float:
        """Return a delay of 0 or more seconds, using no randomness but ``rng``."""
        ...


def require_distribution(field: str, value: object) -> None:
    """Raise :class:`ScenarioError` for ``field`` unless ``value`` is a distribution of delays."""
    if not callable(getattr(value, "sample", None)):
        raise ScenarioError(field, f"expected a distribution, such as Uniform(low, high), got {value!r}")


@dataclass(frozen=True, slots=True)
class Uniform:
    """Delays that are spread evenly between two bounds."""

    low: float
    """The shortest delay, in seconds."""
    high: float
    """The longest delay, in seconds."""

    def __post_init__(self) -> None:
        if not (isfinite(self.high) and 0 <= self.low <= self.high):
            raise ScenarioError("latency", f"expected 0 <= low <= high, got {self.low} to {self.high} s")

    def sample(self, rng: Random) -> float:
        """Return one delay in seconds."""
        return self.low + (self.high - self.low) * rng.random()


@dataclass(frozen=True, slots=True)
class LongTail:
    """Mostly short delays with a long tail: a minimum plus an exponential part."""

    low: float
    """The shortest delay, in seconds."""
    mean: float
    """The mean of the exponential part, in seconds. It is added to ``low``."""

    def __post_init__(self) -> None:
        if not (isfinite(self.low) and self.low >= 0 and isfinite(self.mean) and self.mean > 0):
            raise ScenarioError(
                "latency", f"expected low >= 0 and mean > 0, got low={self.low} and mean={self.mean}"
            )

    def sample(self, rng: Random) -> float:
        """Return one delay in seconds."""
        return self.low + rng.expovariate(1.0 / self.mean)


LAN = Uniform(0.0002, 0.001)
"""Delays within a data centre: 0.2 to 1 ms."""
WAN = LongTail(0.03, 0.02)
"""Delays between data centres: at least 30 ms, 50 ms on average."""


@dataclass(frozen=True, slots=True)
class Flap:
    """A schedule on which a link's condition is switched on and off."""

    bad: float
    """Seconds for which the condition is on."""
    good: float
    """Seconds for which it is off in between."""
    start: float = 0.0
    """The virtual time, in seconds, at which it is first on."""

    def __post_init__(self) -> None:
        for name in ("bad", "good"):
            if not (isfinite(getattr(self, name)) and getattr(self, name) > 0):
                raise ScenarioError(f"flap.{name}", f"must be greater than 0, got {getattr(self, name)} s")

    def holds(self, now: float) -> bool:
        """Return whether the condition is on at this virtual time."""
        return now >= self.start and (now - self.start) % (self.bad + self.good) < self.bad


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """The condition of the link from one member to another. The default is a healthy link.

    Without ``reordering`` and ``duplication`` messages arrive in the order they were sent, as on one
    connection.

    Raises:
        ScenarioError: A value is out of range; the error names the field.
    """

    latency: Distribution | None = None
    """The latency of messages. None means the latency of the world."""
    loss: float = 0.0
    """The fraction of messages that are lost, 0 to 1. With 1 the link is a black hole."""
    duplication: float = 0.0
    """The fraction of messages that arrive a second time, ``late`` seconds after the first."""
    reordering: float = 0.0
    """The fraction of messages that are delayed by ``late``, so that later messages can overtake them."""
    late: Distribution = Uniform(0.0, 0.1)
    """The delay of reordered and duplicated messages."""
    flap: Flap | None = None
    """When the condition holds. The link is healthy at other times. None means always."""
    connects: bool = True
    """Whether the sender can open connections to the receiver. False simulates a sender without free file
    descriptors: its sends fail with an error, but its replies on the receiver's connections still arrive."""
    tcp: bool = False
    """Whether ``loss`` drops packets of a TCP connection instead of messages. A lost packet is retransmitted
    after a growing timeout, and delays all later messages. Messages are lost only when a connection has made
    no progress for 10 s, and are never duplicated or reordered."""

    def __post_init__(self) -> None:
        for name in ("loss", "duplication", "reordering"):
            if not 0 <= getattr(self, name) <= 1:
                raise ScenarioError(name, f"must be between 0 and 1, got {getattr(self, name)}")
        if self.tcp and (self.duplication or self.reordering):
            raise ScenarioError("tcp", "TCP neither duplicates nor reorders messages; set both to 0")
        if self.latency is not None:
            require_distribution("latency", self.latency)
        require_distribution("late", self.late)

    def holds(self, now: float) -> bool:
        """Return whether the condition holds at this virtual time."""
        return self.flap is None or self.flap.holds(now)


HEALTHY = Link()
"""A link without faults."""
BLACK_HOLE = Link(loss=1.0)
"""A link that loses every message."""
