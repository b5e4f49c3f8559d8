"""Reasons: texts for people that carry their causes as values, so that code never matches on wording."""

from enum import Enum, auto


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


class Reason(str):
    """A string with ``causes``. Each source is a ``Cause``, or a quoted ``Reason`` whose causes it inherits.

    String operations return a plain ``str`` without causes. Give applications only ``str(reason)``, because
    serializers refuse subclasses.
    """

    causes: dict[Cause, str]

    def __new__(cls, text: str, *sources: Cause | str | None) -> Reason:
        self = super().__new__(cls, text)
        self.causes = {}
        for source in sources:
            self.causes |= {source: text} if isinstance(source, Cause) else get_causes(source)
        return self


def get_causes(text: str | None) -> dict[Cause, str]:
    """Return the causes of a text, each with the part of the text that states it."""
    return text.causes if isinstance(text, Reason) else {}


def combine(*texts: str | None) -> Reason:
    """Join the texts that are not empty, and keep their causes."""
    return Reason("; ".join(filter(None, texts)), *texts)
