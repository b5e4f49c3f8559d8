"""The latest answer of each seed to a process that looks for a cluster."""

from collections.abc import Iterable
from enum import Enum, auto

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import JoinCause, JoinReply, JoinStatus


class Answer(Enum):
    """The result of a request to a seed."""

    SILENT = auto()
    CLOSED = auto()
    """Its host has refused the connection, so no process listens there."""
    OUTSIDE = auto()
    """It is in no cluster, or in one that has ended."""
    HESITANT = auto()
    """It is in no cluster, but has recently heard of one."""
    MEMBER = auto()
    """It is in a cluster that may have a quorum, or is about to join one."""
    FOREIGN = auto()
    """It has another cluster name."""
    MISNAMED = auto()
    """It has another cluster name, but was never in a cluster."""

    @classmethod
    def of(cls, reply: JoinReply) -> Answer:
        if reply.status not in (JoinStatus.NOT_A_MEMBER, JoinStatus.GRANTED):
            return cls.MEMBER
        return cls.HESITANT if reply.cause is JoinCause.HESITATION else cls.OUTSIDE


class SeedAnswers:
    """Records the answers of the present seeds, and ignores those of other addresses."""

    def __init__(self) -> None:
        self._answers: dict[Endpoint, Answer | None] = {}
        self._awaited: set[Endpoint] = set()
        self._callers: set[Endpoint] = set()

    def follow(self, seeds: Iterable[Endpoint]) -> None:
        """Replace the list of seeds, keeping the answers of those that remain."""
        self._answers = {seed: self._answers.get(seed) for seed in seeds}
        self._awaited.intersection_update(self._answers)
        self._callers.intersection_update(self._answers)

    def on_asked(self, seed: Endpoint) -> None:
        if seed in self._answers:
            self._awaited.add(seed)

    def on_requested(self, seed: Endpoint) -> None:
        if seed in self._answers:
            self._callers.add(seed)

    def record(self, seed: Endpoint, answer: Answer) -> None:
        if seed in self._answers:
            self._answers[seed] = answer
            self._awaited.discard(seed)

    def get(self, seed: Endpoint) -> Answer | None:
        """Return a seed's latest answer; None before its first."""
        return self._answers.get(seed)

    def select(self, *answers: Answer | None) -> list[Endpoint]:
        """Return the seeds whose latest answer is one of these."""
        return [seed for seed, answer in self._answers.items() if answer in answers]

    @property
    def are_all_silent(self) -> bool:
        return all(answer is Answer.SILENT for answer in self._answers.values())

    @property
    def are_all_starting(self) -> bool:
        """Whether each seed has answered from outside any cluster, or has asked for one itself."""
        return all(
            answer is Answer.OUTSIDE or seed in self._callers for seed, answer in self._answers.items()
        )

    @property
    def are_all_outside(self) -> bool:
        return all(answer is Answer.OUTSIDE for answer in self._answers.values())

    @property
    def rule_out_members(self) -> bool:
        """Whether the last request to each seed has shown that no member of a living cluster is there."""
        return not (self._awaited or self.select(None, Answer.SILENT, Answer.HESITANT, Answer.MEMBER))
