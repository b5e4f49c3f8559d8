"""Whom a joiner asks next, and how long it waits for the answer.

A joiner asks its seeds in *rounds*. If a whole cluster did that with a long list, every process would connect
to every other. So at a first join with a long list:

1. The seeds have the *order* in which they may found a cluster: by address in an election, and otherwise as
   listed. A joiner's *rank* is the number of seeds before it. A *non-seed* has the last rank.
2. The first seed broadcasts, and the others wait (see :class:`Role`). A waiter takes its *turn* to broadcast
   when no earlier seed has asked it for a while. As each asks the next running seed, only the earliest does.
3. The second seed is the *deputy*. Its turn comes early if the first seed is absent or abstains. It also
   comes while the first seed keeps broadcasting, since that seed's list may be outdated.
4. A seed that has found a member refers its waiters there, so that one view admits them all.
5. A candidate with an older list counts only the new seeds that ask it. So in an election, a seed that hears
   no broadcast *searches* the front of the list, a little further each time.

A busy seed looks like a silent one, and may be busy with the whole list. So the *patience* P is 1 s for each
32 seeds, between 1 and 7.5 s. The constants count in ``join_attempt_timeout``, and these times assume its
default of 1 s:

- A joiner with a short list waits 0.25 s for a silent, hung or cut-off seed. A non-seed may be one of a
  crowd, so it waits 1.25 s, and under CPU load or from the third seed on, up to 4 s. A seed that completes
  the handshake is only busy, and gets 7 s.
- A joiner with a long list waits for a silent first seed until P has passed, or a broadcast or a member's
  probe arrives. It then asks its neighbours, each for 1 s, or under CPU load up to 4 s. A seed also waits for
  a first seed that refuses connections, and may be about to start, but only 100 times as long as the refusal
  took.
- A refusal for another name ends any wait. With a witness, a majority may then have to wait 3 s or P.
- A non-seed, or a joiner in a crowd, waits for news of a cluster from a seed that is in none yet: 1 s for
  each 16 joiners, from 1 to 15 s, or with a long list P. If the election needs more processes than seeds, it
  waits only for the lowest seed.
- The deputy waits until the first seed abstains or has another name. If that seed refuses connections, the
  deputy waits 1 s for each 128 seeds, and if it is silent, 0.25 s more. Otherwise it waits 2 P from its first
  request.
- A later seed broadcasts when no earlier one has asked it for 2 P, or 3 s more since the last request, and
  half a second for each doubling of its rank. The earlier seed may be dead, hung, unable to send, or have
  another list. A non-voter, or in an election a seed that cannot receive, says that it abstains, and then
  holds back only non-voters.
- In an election, a seed that the candidate does not list waits 3 s and 2 P. It then asks the first five
  seeds, and five more after each such wait.
- A broadcaster may found a cluster only after P without a further answer, since any seed may be in one.
- A candidate waits for a lower seed that answers until that seed abstains, or asks for nothing for 3 s.
- A voter keeps its vote until the candidate has sent no request for 3 s. A silent candidate may have won and
  be busy, so it gets 1 s more for each 32 joiners or seeds, up to 7.5 s.
- A lower seed that does not win, as with an outdated list, gets 3 s or P if the other seeds can elect without
  it. The next seed then *challenges* it, and the voters let their votes expire. Each further seed follows
  after 9 s and P.
"""

from collections.abc import Sequence
from enum import Enum, auto
from math import inf, log2

from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.join.bootstrap_election import BootstrapElection
from rapid.protocol.join.contacts import Contacts
from rapid.protocol.join.phases import Asked, Asking
from rapid.protocol.join.seed_answers import Answer
from rapid.protocol.join.timeouts import wait_in_crowd
from rapid.protocol.messages import JoinReply, JoinRequest

LONG_LIST = 5
"""With more other seeds than this, only broadcasters ask them all. Fewer connect all pairs anyway."""
ROUND = 3
"""A short round and the pause after it. A running seed asks again within this time and its patience."""
SEED_WAIT, MAX_SEED_WAIT = 0.25, 4
"""The wait for one seed of a short list, and its limit."""
START_TIME = 1 / 128
"""The time for each seed of a long list in which an absent first seed may be about to start."""
NON_SEED_WAITS = (1.25, 1, MAX_SEED_WAIT)
"""A non-seed's waits for silent seeds in a row. If a crowd passed over a busy seed, all would get busier."""
WAIT_PER_LAG = 100
"""Multiply a late timer or a slow refusal by this to estimate the response time on an overloaded host."""


class Role(Enum):
    """How a joiner asks its seeds. Time alone turns a waiter into a broadcaster."""

    SEQUENTIAL = auto()
    """With a short list, or in a rejoin, it asks each seed when the one before has answered or is slow."""
    WAITER = auto()
    """It asks slowly, and ends each round at the first answer. Its rounds begin alternately at the
    broadcaster, and at the seed after itself, which may be in a cluster."""
    BROADCASTER = auto()
    """It asks all seeds at once, and may found a cluster after a whole round."""


class JoinPacing:
    """Orders the peers of a joiner's rounds, and computes its waits, in seconds."""

    def __init__(self, context: Context, contacts: Contacts, election: BootstrapElection) -> None:
        self._context, self._contacts = context, contacts
        self._election, self._is_electing = election, election.expected > 1
        self._timeout = context.settings.join_attempt_timeout
        self._is_first_join = context.configuration is None
        self.is_busy = False
        """Whether a seed has reported a crowd, or has answered after the timeout."""
        # These decide the role. A sequential joiner has no places, and the rank 0.
        self._places: dict[Endpoint, int] = {}
        """The other seeds, each with its index in their order."""
        self._rank = 0
        self._quiet_from = -inf
        """When the silence of the earlier seeds begins. A later time makes a broadcaster wait again."""
        self._leader: tuple[Endpoint, bool] | None = None
        """For the deputy: the first seed, once it has asked, and whether it abstains."""
        self._draw = 0.0
        """A random fraction that spreads the non-seeds' turns, and the seeds that they ask first."""
        # Only a waiter acts on these. A broadcaster updates them, in case it waits again.
        self._broadcaster: Endpoint | None = None
        """The seed to wait at: the earliest that has broadcast, the last referral, or else the first."""
        self._referral: Endpoint | None = None
        self._broadcast_at = self._searched_at = -inf
        self._search_depth = 0
        """The answers of so many seeds at the front do not end a round."""
        self._last_heard: Endpoint | None = None
        self._unanswered: dict[Endpoint, float] = {}
        """Since when the seed to wait at has not answered."""
        self.slowest = 0.0
        """The longest such wait that an answer has ended."""
        # Only the other two roles act on these.
        self._waits = iter(NON_SEED_WAITS)
        """A non-seed's waits for its next seeds."""

    # -- whom to ask

    @property
    def is_non_seed(self) -> bool:
        """Whether this is the first join of a process that is not a seed, and so may be one of very many."""
        return self._is_first_join and not self._contacts.is_seed

    @property
    def _needs_non_seeds(self) -> bool:
        """Whether the seeds alone are too few to elect a founder."""
        return self._election.expected > max(1, len(self._contacts.next_seeds))

    @property
    def is_long(self) -> bool:
        return bool(self._places)

    @property
    def has_earlier_seeds(self) -> bool:
        """Whether a long list has seeds before this process."""
        return bool(self._rank)

    @property
    def _turn(self) -> float:
        """The time from which this process broadcasts: one doubling of the rank adds half a timeout."""
        if not self._rank:
            return self._quiet_from
        if self._rank == 1:
            return self._quiet_from + self._wait_as_deputy()
        stagger = log2((self._rank + 1) / 2) / 2 + self.is_non_seed * self._draw * 2
        return self._quiet_from + 2 * self._patience + stagger * self._timeout

    def _wait_as_deputy(self) -> float:
        """Return the time that the second seed leaves to the first. One more broadcaster costs little."""
        first = next(iter(self._places))
        answer = self._contacts.answers.get(first)
        if self._leader == (first, True) or answer in (Answer.MISNAMED, Answer.FOREIGN):
            return 0.0
        if self._leader == (first, False) or answer not in (None, Answer.CLOSED, Answer.SILENT):
            return 2 * self._patience
        return (START_TIME * len(self._places) + (SEED_WAIT if answer is None else 0)) * self._timeout

    def find_role(self, now: float) -> Role:
        return Role.SEQUENTIAL if not self.is_long else Role.WAITER if now < self._turn else Role.BROADCASTER

    def is_waiting(self, now: float) -> bool:
        return self.find_role(now) is Role.WAITER

    def wants_look_up(self, asking: Asking) -> bool:
        """Return whether a seed's first request is slow, which it may be because the list is filling up."""
        return asking.attempt == 1 and bool(asking.pending) and self._is_first_join and not self.is_non_seed

    def on_discovered(self, now: float) -> None:
        """Rank this process among the seeds of the latest look-up."""
        if not self._is_first_join or len(self._contacts.next_seeds) <= LONG_LIST:
            self._places, self._rank = {}, 0
            return
        if not self.is_long:  # or all ranks would be overdue when a list first fills
            self.postpone(now)
            self._draw, self._searched_at = self._context.rng.random(), now
        order, self._rank = self._contacts.rank_seeds(by_address=self._is_electing)
        self._places = {seed: place for place, seed in enumerate(order)}
        self._expect_crowd(len(order))

    def on_requested(self, request: JoinRequest, now: float) -> bool:
        """Handle another joiner's request, and return whether it comes from a seed to ask next.

        That is the broadcaster to wait at, or with a short list a seed that has started since it was asked.
        """
        seed, interval = request.sender, ROUND * self._timeout
        if not self.is_long:
            return self._contacts.answers.get(seed) is Answer.CLOSED
        place = self._places.get(seed, inf)
        if place >= self._rank:
            return False
        abstains = request.sender_abstains and self._context.member.votes
        if self._rank > 1 and not abstains:
            self.postpone(now + interval)  # an earlier seed is alive, so delay our own turn to broadcast
        elif self._rank == 1 and self._leader != (seed, abstains):
            self._leader = seed, abstains
            self.postpone(now)
        if abstains:
            return False
        if request.sender_waits or (
            now < self._broadcast_at + interval and place > self._places[self._first]
        ):
            return False  # of two broadcasters, stay at the earlier, to which the other will yield
        self._broadcaster, self._broadcast_at, self._search_depth = seed, now, 0
        return True

    def try_referral(self, asking: Asking, reply: JoinReply, asked: Asked | None, now: float) -> bool:
        """Turn to the seed that a reply names, and then to its sender. Return False to ignore the name."""
        member = reply.referral
        if member not in self._contacts.next_seeds or self.find_role(now) is Role.BROADCASTER:
            return False
        if (member == self._referral and asked is not None) or asking.awaits(member):
            return False
        self._broadcaster = self._referral = member
        self.postpone(now)
        asking.round.put_first(reply.sender)
        return True

    def waits_at(self, seed: Endpoint, now: float) -> bool:
        """Return whether this is the seed to wait at."""
        return self.is_waiting(now) and seed == self._first

    def postpone(self, until: float) -> None:
        """Count the silence of the earlier seeds only from this time."""
        self._quiet_from = max(self._quiet_from, until)

    def order(self, peers: Sequence[Endpoint], now: float) -> list[Endpoint]:
        """Return the peers in the order in which the next round asks them."""
        if self.is_waiting(now):
            return [*(peer for peer in peers if peer not in self._places), *self._order_long_list(now)]
        if self.is_non_seed and self._needs_non_seeds:  # the candidate counts the processes that ask it
            return sorted(peers)
        if self.is_non_seed and len(peers) > 1:  # so that the seeds share the joiners
            return _rotate(peers, self._context.rng.randrange(len(peers)))
        return list(peers)

    def _order_long_list(self, now: float) -> list[Endpoint]:
        order, is_non_seed = list(self._places), self.is_non_seed
        search_at = max(self._broadcast_at, self._searched_at) + ROUND * self._timeout + 2 * self._patience
        if self._is_electing and not is_non_seed and now > search_at:
            self._searched_at, self._search_depth = now, self._search_depth + LONG_LIST
            return order
        following = _rotate(order, int(self._draw * len(order)) if is_non_seed else self._rank)
        if self._last_heard == self._first or (is_non_seed and self._last_heard is None):
            return following
        # no broadcaster knows of a non-seed, which therefore looks for the first running seed
        return [self._first, *(order if is_non_seed else following)]

    @property
    def _first(self) -> Endpoint:
        """The seed to wait at."""
        return self._broadcaster if self._broadcaster in self._places else next(iter(self._places))

    # -- how long to wait

    @property
    def _patience(self) -> float:
        """The time for which a seed of a long list may be busy, because all the others start too."""
        return max(self._timeout, wait_in_crowd(self._context.settings, 0.0, len(self._places)) / 2)

    def extend_wait(self, asking: Asking, now: float) -> float:
        """Keep the requests to a long list open for a seed that is busy. Return until when they are."""
        return asking.extend(now + self._patience if self.is_long else -inf)

    def wait_for_seed(self, asking: Asking, seed: Endpoint, now: float) -> float:
        """Return the wait for the seed that is being asked. A round waits longer for its last."""
        self.extend_wait(asking, now)
        if self.waits_at(seed, now):
            self._unanswered = {seed: self._unanswered.get(seed, now)}
            return min(self._patience, self._turn - now)
        if self.is_waiting(now):
            return min(self._timeout, self._turn - now)
        wait = next(self._waits, MAX_SEED_WAIT) if self.is_non_seed else SEED_WAIT
        return max(wait, float(not asking.round)) * self._timeout

    def wait_after_answer(self, asking: Asking, reply: JoinReply, asked: Asked | None, now: float) -> float:
        """Return the time to stay with a seed that is in no cluster. It says when that changes."""
        seed, wait = reply.sender, wait_in_crowd(self._context.settings, 0.0, reply.crowd)
        if self.is_waiting(now):  # the next seed must hear from this process before its turn
            if asked is not None:
                if self._places.get(asked.seed, inf) < self._search_depth:
                    return 0.0
                asking.round.cut_short()
            return min(max(wait, self._patience / 2), self._patience, self._turn - now)
        if asked is not None:
            self.extend_wait(asking, now)  # a seed that is in a cluster is the busiest
        if self._needs_non_seeds and seed != min(self._contacts.next_seeds, default=seed):
            return 0.0  # the crowd gathers at the likely founder, or it would enter in several views
        is_starting = reply.cluster_id is None and not reply.observers  # a former member sends no news
        return max(wait, self._timeout) if is_starting and self.is_non_seed and not self.is_long else 0.0

    def wait_under_load(self, asking: Asking, now: float) -> float:
        """Return for how much longer to ask nobody else. A seed may share this process's overloaded cores."""
        wait = min(WAIT_PER_LAG * self._context.delays.lag(now), MAX_SEED_WAIT * self._timeout)
        asking.extend(until := asking.asked_at + self._is_first_join * wait)
        is_one_of_many = self.is_non_seed or self.is_waiting(now)
        return max(0.0, until - now) if is_one_of_many and asking.pending else 0.0

    def on_answered(self, reply: JoinReply, asked: Asked | None, now: float) -> None:
        """Record an answer. Its request is unknown if the answer is late, or was sent unasked."""
        crowd = reply.crowd
        self._last_heard = self._last_heard if asked is None else asked.seed
        self.slowest = max(self.slowest, now - self._unanswered.pop(reply.sender, now))
        self.is_busy |= bool(crowd or (reply.attempt and asked is None))
        self._waits = iter(() if crowd else NON_SEED_WAITS)
        self._expect_crowd(crowd)

    def _expect_crowd(self, size: int) -> None:
        election = self._election
        election.patience = max(election.patience, wait_in_crowd(self._context.settings, 0.0, size) / 2)

    def wait_after_failure(self, seed: Endpoint, now: float) -> float:
        """Return the pause before the next seed. On a crowded machine, the first may be about to start."""
        self._waits, took = iter(NON_SEED_WAITS), now - self._unanswered.pop(seed, now)
        # its broadcast will end the pause, but does not reach a non-seed
        return WAIT_PER_LAG * took if self.is_waiting(now) and not self.is_non_seed else 0.0


def _rotate(peers: Sequence[Endpoint], start: int) -> list[Endpoint]:
    return [*peers[start:], *peers[:start]]
