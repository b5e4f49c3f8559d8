"""Reasons: a text for people beside its causes, so that code never matches on wording."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import override

lazy from rapid.overlay.member import Endpoint


class Cause(Enum):
    """A cause on which a warning or a remedy depends. Status reports list the names, so never rename one."""

    SEED_STARTING = auto()  # the last seed that was asked is in no cluster yet
    SEED_ABSENT = auto()  # the last seed that was asked has not answered
    SEED_SILENT = auto()  # a seed neither answers nor refuses the connection, and no member answers
    FIREWALL = auto()  # no error explains that silence
    ADMISSION = auto()  # observers were asked, and no obstacle is known
    UNREACHED = auto()  # no member has connected to the joiner
    CROWD = auto()  # the joiner waits for its turn in a mass join
    NO_FOUNDER = auto()
    UNANSWERED = auto()  # the joiner has not answered an observer's probes
    PROBE_REFUSED = auto()  # the host at the joiner's advertised address has refused an observer's connection
    UNHEALTHY = auto()  # the joiner fails an observer's health check
    EXHAUSTED = auto()  # an observer cannot open a connection to the joiner
    PROBATION = auto()
    STARVED = auto()  # the member was evicted because it got no lease
    GATHERING = auto()  # a new cluster waits for its seeds
    WITNESS = auto()
    OTHER_RELEASE = auto()  # the witness omits a cluster of the same name
    ENDED = auto()  # the cluster can never have a quorum again
    LOOKUP = auto()  # a host name or the seed provider fails
    SLOW_LOOKUP = auto()
    SLOW_DISK = auto()
    BUSY = auto()  # a peer's process runs, but its library does not answer
    TLS = auto()
    OTHER_NAME = auto()  # a seed has another cluster name
    CONNECTION_REFUSED = auto()  # no process listens at the peer's address
    CLOSED = auto()  # the peer has closed the connection at once, and not because of TLS
    CLOSED_UNEXPLAINED = auto()  # the same, but TLS is not ruled out
    STOPPED = auto()  # a durable peer has announced a planned stop
    DISMISSED = auto()  # a seed has closed a joiner's stream to make room for another
    OUT_OF_RESOURCES = auto()  # this process has no descriptor, port or buffer for a connection


@dataclass(frozen=True, slots=True, init=False)
class Reason:
    """Why something has failed or waits. Code reads ``causes``; people and applications get ``str(reason)``.

    Each source is a ``Cause``, or a quoted ``Reason`` whose causes this one inherits.
    """

    text: str
    causes: frozenset[Cause]
    remedy: str
    """The advice that follows the text; empty if the text includes it, or there is none."""
    silent_seeds: frozenset[Endpoint]
    """The seeds that the remedy takes to be down."""

    def __init__(
        self,
        text: str,
        *sources: Cause | Reason | None,
        remedy: str = "",
        silent_seeds: Iterable[Endpoint] = (),
    ) -> None:
        causes: set[Cause] = set()
        for source in filter(None, sources):
            causes |= {source} if isinstance(source, Cause) else source.causes
        object.__setattr__(self, "text", text)
        object.__setattr__(self, "causes", frozenset(causes))
        object.__setattr__(self, "remedy", remedy)
        object.__setattr__(self, "silent_seeds", frozenset(silent_seeds))

    @override
    def __str__(self) -> str:
        return f"{self.text}; {self.remedy}" if self.remedy else self.text

    def prefix(self, words: str) -> Reason:
        """Return the same reason, with these words before its text."""
        return Reason(words + self.text, self, remedy=self.remedy, silent_seeds=self.silent_seeds)


def combine(*reasons: Reason | None) -> Reason:
    """Join the reasons into one text, and keep their causes."""
    return Reason("; ".join(str(reason) for reason in reasons if reason is not None), *reasons)
