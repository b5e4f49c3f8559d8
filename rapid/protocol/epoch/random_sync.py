"""Exchanges state with random members, and derives from their answers whether a majority is reachable.

Members do this once a classic round has started, because a mass failure can disconnect the rings. Only voters
compare digests, so a non-voter instead resends its reports to a random voter (``resend.py``).
"""

from collections.abc import Iterable, Sequence
from functools import cached_property
from math import inf, sqrt
from random import Random

from rapid.consensus.quorum import classic_quorum
from rapid.detection.backoff import backoff
from rapid.detection.delays import TIMEOUT_PER_LAG
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.epoch.audience import ATTEMPTS_PER_TIMEOUT, longest_pause
from rapid.settings import Settings

SAMPLE = 16
"""The number of voters in one sample. 13 answers of 16 indicate a majority; fewer voters are counted
exactly."""
ASKERS = 10
"""The members per voter beyond which non-voters ask less often from the start."""


class RandomSync:
    """Picks random voters to exchange gossip with, and counts their answers to judge the quorum.

    After many failures the rings may no longer connect the remaining members. (memberlist calls such an
    exchange push/pull.)

    After :meth:`begin`, it draws a voter once per ``probe_interval``, or less often under lag. Members
    without a vote may be many and all ask the same few voters, so their pause backs off. Voters ask each
    other evenly, and back off only while they have no quorum and get no answer.
    """

    def __init__(
        self,
        configuration: Configuration,
        me: Endpoint,
        settings: Settings,
        rng: Random,
    ) -> None:
        self._voters = configuration.voter_count
        self._configuration = configuration
        self._me = me
        self._interval = settings.probe_interval
        self._longest = max(settings.probe_interval, settings.quorum_timeout / ATTEMPTS_PER_TIMEOUT)
        self._longest_without_quorum = longest_pause(configuration, settings)
        self._votes = configuration.votes(me)
        if not self._votes:
            crowding = configuration.size / max(1, self._voters) / ASKERS
            self._interval = min(self._interval * max(1.0, crowding), self._longest)
        self._repeats = 0
        self._rng = rng
        self._drawn: dict[Endpoint, bool] = {}
        """The recently drawn voters, and whether each has sent a message since."""
        self.due = inf

    @cached_property
    def _others(self) -> list[Endpoint]:
        """The other voters. Computed lazily, because most epochs end without a sample."""
        return [voter for voter in self._configuration.voters if voter != self._me]

    def begin(self, now: float) -> None:
        """Start to pick random voters to exchange gossip with, periodically. Idempotent."""
        self.due = min(self.due, now + self._interval)

    def restart(self, now: float) -> None:
        """Reset the backoff, and start to draw voters at the normal interval."""
        self._repeats = 0
        self.begin(now)

    def stop(self) -> None:
        self._repeats, self.due = 0, inf

    def on_heard(self, endpoint: Endpoint, *, was_asked: bool = False) -> None:
        """Count a member's message as an answer if it is in this sample, or ``was_asked`` earlier."""
        if was_asked or endpoint in self._drawn:
            self._drawn[endpoint] = True
            if self._votes:
                self._repeats = 0

    def draw(
        self, failing: Iterable[Endpoint], now: float, lag: float = 0.0, *, lost: bool = False
    ) -> Endpoint | None:
        """Draw a voter that is not failing, preferring one not drawn recently. Return None if there is none.

        ``lag`` is this member's timer lag, in seconds. Until the quorum is ``lost``, several voters are drawn
        within each ``quorum_timeout``, so that one lost answer does not decide.
        """
        left_out = self._find_indices((self._me, *failing))
        if len(left_out) == self._voters:
            self.due = inf if self.is_alone else now + self._interval  # the failing ones may recover
            return None
        if len(also_drawn := left_out | self._find_indices(self._drawn)) < self._voters:
            left_out = also_drawn
        # Draw the n-th of the remaining voters without listing thousands of them: each voter that is left
        # out at or before the index moves it one further.
        index = self._rng.randrange(self._voters - len(left_out))
        for skipped in sorted(left_out):
            index += skipped <= index
        chosen = self._configuration.voters[index]
        self._drawn.setdefault(chosen, False)
        pause = backoff(
            self._interval, self._repeats, self._longest_without_quorum if lost else self._longest
        )
        self._repeats = self._repeats + 1 if lost or not self._votes else 0
        # a full state is expensive to read, so the last one gets the time of two answers
        self.due = now + max(pause, min(2 * TIMEOUT_PER_LAG * lag, self._longest))
        return chosen

    def _find_indices(self, endpoints: Iterable[Endpoint]) -> set[int]:
        """Return the indices of those endpoints that vote."""
        return {index for index in map(self._configuration.voter_index, endpoints) if index is not None}

    def draw_sample(self) -> Sequence[Endpoint]:
        """Draw a sample of voters, or repeat the last one, and count their answers from now on."""
        drawn = list(self._drawn) or self._rng.sample(self._others, min(SAMPLE, len(self._others)))
        self._drawn = dict.fromkeys(drawn, False)
        return drawn

    def sample_failing(self, failing: Iterable[Endpoint], ended: set[Endpoint]) -> Sequence[Endpoint]:
        """Draw several of the voters that seem to have failed, without those that are known to have ended.

        When a third have ended, too few observers may be left to report the others, so any voter is drawn.
        """
        failed = frozenset(failing)
        others = [voter for voter in self._others if voter not in ended]
        voters = [voter for voter in others if voter in failed]
        if not voters and 3 * len(ended) >= self._voters:
            voters = others
        return self._rng.sample(voters, min(SAMPLE, len(voters)))

    @property
    def is_alone(self) -> bool:
        """Whether there is no other voter."""
        return not self._others

    def is_majority_without(self, endpoints: Sequence[Endpoint]) -> bool:
        """Return whether the voters other than these are a majority."""
        lost = sum(endpoint in endpoints for endpoint in self._others)
        return self._voters - lost >= classic_quorum(self._voters)

    @property
    def silence(self) -> bool:
        """Whether fewer than a third of the voters drawn have answered, or none."""
        heard = sum(self._drawn.values())
        return not heard or 3 * heard < len(self._drawn)

    @property
    def majority(self) -> bool | None:
        """Whether this member reaches a majority; None while the voters drawn are too few to tell.

        When all others were drawn, their answers are counted. With fewer, the share of answers must differ
        from one half by two standard deviations, which happens by chance once in forty times on each side.
        """
        drawn, heard = len(self._drawn), sum(self._drawn.values())
        if drawn >= len(self._others):
            own_vote = self._voters - len(self._others)
            return heard + own_vote >= classic_quorum(self._voters)
        margin = sqrt(drawn)
        if abs(2 * heard - drawn) <= 2 * margin:
            return None
        return 2 * heard > drawn

    def forget(self) -> None:
        """Forget the voters drawn so far."""
        self._drawn.clear()
