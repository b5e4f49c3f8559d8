"""Batches verified joiners while more keep arriving, so that one view admits them all.

Each view discards the trees of sponsors, so the collector must not propose too early. The number of joiners
is known late, so its waits also grow with the longest verification of the batch. That time is halved whenever
the latest joiner is verified promptly, and a lone joiner never waits for it.
"""

from math import inf

from rapid.detection.delays import Delays
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.epoch.crowd import LIMIT
from rapid.settings import Settings

STRETCH = 3
"""Multiplies the batching times, because one large view change costs far less than several."""
INTERRUPTIONS = 3
"""The number of consecutive view changes that may discard a batch before the next batch is shortened."""
JOINERS_PER_DELAY = 50
"""Each time this many joiners arrive, the longest wait grows by one ``batch_max_delay``. A slower stream of
joiners is admitted in several views."""
JOINERS_PER_WINDOW = 1000
"""Each time this many joiners arrive, the wait for the next one grows by one ``batch_idle_window``, because
seeds fall behind unevenly."""
QUIET_SHARE = 0.25
"""The wait for the next joiner grows by this share of the longest verification so far."""
LONGEST_VERIFICATION = 8
"""The most that a verification counts for, in ``join_attempt_timeout``."""
VERIFICATION_PER_LAG = 100
"""It also counts for at most this multiple of the lag. Without lag, a slow network or a stalled joiner
has delayed it, and waiting longer would only hold up the others."""


class JoinBatch:
    """The joiners that the next cut will admit. ``due`` is the time to :meth:`take` them.

    The batch ends when no joiner has arrived for a moment. That moment is longer while a joiner has asked but
    is not verified yet. After ``INTERRUPTIONS``, the next batch waits ``batch_max_delay`` at most,
    so that other changes cannot starve the joiners.

    A seed that shares its cores with a crowd hears of only a few joiners at first. But it needs seconds to
    verify each of them, and so all its waits grow with the longest verification of the batch.
    """

    def __init__(self, settings: Settings, delays: Delays) -> None:
        self._settings = settings
        self._delays = delays
        self._joiners: dict[Endpoint, Member] = {}
        self._expected: dict[Endpoint, float] = {}
        """When each unverified joiner has asked, the earliest first."""
        self._slowest = 0.0
        """The seconds of this batch's longest verification. It fades while the seed keeps up."""
        self._began = inf
        self._interruptions = 0
        self.earliest = -inf
        """No batch ends before this time."""
        self.due = inf

    def quiet_time(self, crowd: int, now: float) -> float:
        """Return the seconds without news after which a crowd of this size seems to have arrived."""
        count = max(crowd, len(self._joiners))
        usual = self._settings.batch_idle_window * (1 + count / JOINERS_PER_WINDOW)
        return usual + self._delays.lag(now) + QUIET_SHARE * self._slowest

    def expect(self, joiner: Endpoint, now: float) -> None:
        """Keep the batch of joiners for the next cut open for a joiner that no probe has verified yet."""
        if joiner not in self._joiners and len(self._expected) < LIMIT:
            self._expected.setdefault(joiner, now)
            self._reschedule(now)

    def add(self, joiner: Member, now: float) -> None:
        """Add a verified joiner to the batch."""
        if self._joiners.get(joiner.endpoint) != joiner:
            self._began = min(self._began, now)
            self._joiners[joiner.endpoint] = joiner
            asked_at = self._expected.pop(joiner.endpoint, None)
            took = 0.0 if asked_at is None else now - asked_at
            is_latest = asked_at is not None and asked_at > next(reversed(self._expected.values()), -inf)
            if is_latest and took < self._settings.batch_idle_window:
                self._slowest /= 2  # the seed has caught up; a stream of joiners must not hold the batch
            limit = LONGEST_VERIFICATION * self._settings.join_attempt_timeout
            self._slowest = max(self._slowest, min(took, limit, VERIFICATION_PER_LAG * self._delays.lag(now)))
            self._reschedule(now)

    def discard(self, joiner: Endpoint) -> bool:
        """Forget a joiner, and return whether it was in the batch."""
        self._expected.pop(joiner, None)
        return self._joiners.pop(joiner, None) is not None

    def take(self) -> list[Member]:
        """Return the joiners, and end the batch."""
        joiners = list(self._joiners.values())
        self._clear()
        self._interruptions = 0
        return joiners

    def interrupt(self) -> None:
        """Forget the joiners, because their epoch has ended."""
        self._interruptions += bool(self._joiners)
        self._clear()

    def _clear(self) -> None:
        self._joiners, self._expected, self._slowest = {}, {}, 0.0
        self._began = self.due = inf

    def _reschedule(self, now: float) -> None:
        if not self._joiners:
            return
        settings, count = self._settings, len(self._joiners) + len(self._expected)
        if count == 1:
            quiet = settings.join_idle_window
        else:
            quiet = self.quiet_time(count, now) * (STRETCH if self._expected else 0.5)
        longest = settings.batch_max_delay + self._delays.lag(now)
        if self._interruptions < INTERRUPTIONS:
            longest = (longest + self._slowest) * (STRETCH + count / JOINERS_PER_DELAY)
        self.due = max(self.earliest, min(now + quiet, self._began + longest))
