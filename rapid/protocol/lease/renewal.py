"""Whom a member asks for its lease, and when it asks again. This is the same at every size.

All members order the voters alike, and a voter that is asked becomes a *keeper* (``keeper.py``). Normally all
ask the first voter, so that it queries the others once for all. While no answer comes, a member goes on like
this, with times as fractions of a lease, counted from the grants of its present one:

=========  ====  ===========================================================================================
FIRST      0.24  It asks the first voter, and its *stand-in*: another keeper that has served it last.
WIDENING   0.34  Each ``STEP`` adds the next voter. Unless a keeper has answered lately, this member may be
                 cut off from them, so it also asks one neighbour to pass its own lease on (``Relay``).
LAST_CALL  0.60  It adds the remaining voters at once, and asks ``RELAYS`` neighbours instead of one.
EXPIRED    0.80  The work is cancelled. The member keeps asking, at longer and longer intervals.
=========  ====  ===========================================================================================

A member never has to tell a slow keeper from a dead one: whoever answers first serves it. It stops at the
first ``KEEPERS`` voters, so a delay can multiply the load only by that number. Only while it hears nothing
from any of them does it go on to ``MOST_KEEPERS``. Without a lease it has no work to save, and drops those
and its stand-in: if an overload is the cause, they would sustain it.

A member that begins late, after a pause or a view change, asks the neighbours at once, and makes its last
call a moment later. It spares itself that moment if it was already waiting in vain in the last view.
"""

from enum import Enum, auto
from functools import cached_property
from math import inf

from rapid.detection.backoff import backoff
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.lease.keeper import LONGEST_ROUND

KEEPERS, MOST_KEEPERS = 3, 8
"""If a third of the voters fails, the odds that it includes all these keepers are 3 ** -MOST_KEEPERS."""
RELAYS = 3
STEP = 0.1
"""The fraction of a lease after which an answer is late."""
LAST_CALL = 0.3
"""The fraction of a lease that is left at the last call."""
MOMENT, LONGEST_PAUSE = 0.035, 0.5
"""The bounds of the pause between two attempts after the last call, as fractions of a lease."""
FEW, MANY = 8, 100
"""Beyond ``FEW`` members, a keeper takes noticeable time to answer all. Waits grow for ``MANY`` more."""


class Phase(Enum):
    """The rows of the table above."""

    FIRST = auto()
    WIDENING = auto()
    LAST_CALL = auto()
    EXPIRED = auto()


def measure_crowd(view: Configuration) -> float:
    """Return the share of the waits for a busy keeper that this view needs, from 0 to 1."""
    return min(1.0, max(0, view.size - FEW) / MANY)


def list_keepers(view: Configuration) -> list[Endpoint]:
    """Return all voters that members may ask, in their order. Few joiners change it."""
    voting = sorted((member for member in view.members if member.votes), key=lambda voter: voter.node_id)
    return [voter.endpoint for voter in (*voting, *view.seats)[:MOST_KEEPERS]]


class Renewal:
    """One member's attempts to renew its lease in one view."""

    def __init__(self, me: Endpoint, view: Configuration, duration: float, last: Renewal | None) -> None:
        self._me = me
        self._view = view
        self._duration = duration
        self.stand_in: Endpoint | None = last.stand_in if last else None
        if self.stand_in and self.stand_in not in self._keepers:
            self.stand_in = None
        self._queried_at: float = last._queried_at if last else -inf
        """When one of the first ``KEEPERS`` last queried this member."""
        self._answered_at: float = last._answered_at if last else -inf
        """When a keeper last answered it."""
        self.attempts = 0
        """The number of attempts since the last answer."""
        self._follows_silence: bool = last is not None and last.attempts > 0
        """Whether the attempts of the last view have remained unanswered."""
        self._began = inf
        self._was_paused = False
        """Whether they began after a pause, so that the messages that were read lately may be old."""
        self._reach = 0
        """How many keepers these attempts have included."""
        self._asked: dict[Endpoint, float] = {}
        """When each keeper was sent a request that it has not answered."""

    @cached_property
    def _keepers(self) -> list[Endpoint]:
        return list_keepers(self._view)  # most views need only the first

    def attempt(
        self, now: float, due: float, until: float, *, is_excused: bool
    ) -> tuple[list[Endpoint], list[Endpoint]]:
        """Return the keepers and the neighbours for the attempt ``due``. The lease ends at ``until``.

        ``is_excused``: the voters are known to grant nothing at present, so more keepers would not help.
        """
        phase, lately = self._find_phase(now, until), now - LONGEST_ROUND * self._duration
        is_heard = max(self._queried_at, self._answered_at) > lately
        if not self.attempts:
            is_overdue = phase is Phase.LAST_CALL and self._follows_silence and not is_heard
            self._reach = MOST_KEEPERS if is_overdue else 1
            self._began, self._was_paused, self._follows_silence = now, due < lately, False
        elif not is_excused:
            self._reach = self._widen(phase, is_heard=is_heard)
        if phase is Phase.EXPIRED:
            self._reach, self.stand_in = min(self._reach, KEEPERS), None
        wanted = self._keepers[: self._reach] if self._reach > 1 else [self._view.first_voter]
        wanted += [self.stand_in] if self.stand_in else []
        relays = []
        if (self.attempts or phase is Phase.LAST_CALL) and self._answered_at <= lately:
            relays = self._order_relays(wanted)[: RELAYS if phase is Phase.LAST_CALL else 1]
        self.attempts += 1
        # a keeper that was asked lately may still be working on that request
        keepers = [one for one in dict.fromkeys(wanted) if self._asked.get(one, -inf) <= lately]
        self._asked.update(dict.fromkeys(keepers, now))
        return keepers, relays

    def _find_phase(self, now: float, until: float) -> Phase:
        if now >= until:
            return Phase.EXPIRED
        if now >= until - LAST_CALL * self._duration:
            return Phase.LAST_CALL
        return Phase.WIDENING if self.attempts else Phase.FIRST

    def _widen(self, phase: Phase, *, is_heard: bool) -> int:
        """Return how many keepers a repeated attempt includes. ``is_heard``: one has been in touch lately."""
        if phase is Phase.LAST_CALL:
            return KEEPERS if is_heard and not self._was_paused else MOST_KEEPERS
        return min(self._reach + 1, KEEPERS if is_heard else MOST_KEEPERS)

    def _order_relays(self, keepers: list[Endpoint]) -> list[Endpoint]:
        """Return the next neighbours in turn. Those without a vote come first, then those that never keep."""
        subjects = [one for one in dict.fromkeys(self._view.subjects(self._me)) if one not in keepers]
        subjects.sort(key=lambda one: (self._view.votes(one), one in self._keepers))
        turn = max(0, self.attempts - 1) % max(1, len(subjects))
        return subjects[turn:] + subjects[:turn]

    def find_next_attempt(self, now: float, until: float) -> float:
        """Return when the attempt that was just made is late."""
        duration = self._duration
        if now < (last_call := until - LAST_CALL * duration):
            return min(now + STEP * duration, last_call)
        least = MOMENT + STEP * measure_crowd(self._view)
        return now + backoff(least, self.attempts - 1, LONGEST_PAUSE) * duration

    def on_queried(self, keeper: Endpoint, now: float) -> None:
        """Record a keeper's query, which shows that it is alive."""
        if keeper == self._view.first_voter or keeper in self._keepers[:KEEPERS]:
            self._queried_at = now

    def on_answered(self, sender: Endpoint, sent: float, now: float, *, extends: bool) -> bool:
        """Handle the answer to a request made at ``sent``, and return whether it ends these attempts."""
        is_awaited = extends or sent >= self._began
        if sender == self._view.first_voter:
            if now < sent + STEP * self._duration:
                self.stand_in = None
        elif sender in self._asked and self._answered_at < sent:  # a neighbour may have been faster
            self.stand_in = sender
        if sent >= self._asked.get(sender, inf):
            del self._asked[sender]
            self._answered_at = now
        if is_awaited:
            self.attempts, self._began = 0, inf
        return is_awaited
