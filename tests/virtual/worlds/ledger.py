"""Records what the user's functions do, by true time, and checks the manual's promises against that.

It reads nothing of the library but what a user gets: arguments, results, errors, tokens and log events.

The worlds check these promises:

- one owner: No two members work on an item at the same instant, even in different clusters. Without state
  files, two clusters that were hidden from each other within the last 10 s are excepted.
- token: Each new owner in a cluster has a higher token.
- state, stale state: An owner restores what its direct predecessor saved, and no call runs before ``restore``
  or after ``save``.
- state arrives: A planned move saves the state, unless a fault comes first. A saved state reaches the next
  owner, unless the sender, a receiver or the quorum fails.
- calls are served, calls wait briefly: A call succeeds, unless a fault occurs during it. A move delays it by
  at most a second more than the time to drain, save, transfer and restore.
- call runs once, not executed: No call runs twice, and none that raised ``NotExecuted`` runs.
- tick runs once: No tick starts twice, even in different clusters, unless these are hidden from each other or
  their wall clocks are 2 s apart. ``at_least_once`` repeats a tick after a fault.
- every tick, at least once: Each tick runs, or is logged as missed or interrupted. With ``at_least_once`` it
  finishes. Each fault may lose one tick that was recorded but not yet started. Ticks are also lost between
  the end of one cluster and the start of the next.
- failover: After a crash, work resumes within 1.1 lease durations of the removal, whatever happens in other
  contexts.
- stays a member: A member is evicted only within 10 s of a fault that affects it or the quorum. The eviction
  itself counts as part of that fault.
- work resumes: Within 90 s of the last fault, all members agree and each item runs on its owner.
"""

from collections import Counter, defaultdict
from contextlib import contextmanager
from dataclasses import dataclass, field
from math import inf

import rapid
from tests.virtual.worlds.troubles import Troubles


@dataclass(eq=False)
class Term:
    """The work of one process on one item, from its first step to its last."""

    replica: object
    item: tuple
    token: rapid.FencingToken
    began: float
    number: int
    last_step: float
    functions: int = 0
    """How many of its functions run."""
    handlers: int = 0
    is_restored: bool = False
    saving_since: float = inf
    is_saved: bool = False
    is_moving: bool = False
    named: dict = field(default_factory=dict)
    """The hosts that views named as the owner while its state was on its way."""

    @property
    def is_working(self):
        """Whether a function runs. After its host has slept, it only waits for its cancellation."""
        return self.functions and self.replica.is_running and self.last_step > self.replica.slept_until

    def __str__(self):
        return f"{self.replica} (since {self.began:.3f})"


@dataclass(eq=False)
class Call:
    number: int
    caller: object
    item: tuple
    began: float
    is_patient: bool
    """Whether the caller was a settled member, and gave the call time."""
    ran_at: float | None = None
    refusal: str | None = None


class Ledger:
    """The checks of shards, singletons and calls. A violation has the name of its promise."""

    def __init__(self, network, plan):
        self.network, self.plan = network, plan
        self.troubles = Troubles()
        self.violations = []
        self.counts = Counter()
        """What has occurred, which shows that the checks had something to check."""
        self.terms = defaultdict(list)
        self._calls = []

    def violate(self, promise, how):
        self.violations.append((promise, f"at {self.network.now:.3f} s: {how}"))
        self.network.note(f"VIOLATED {promise}: {how}")

    # one owner

    def begin(self, replica, item, token):
        now, terms = self.network.now, self.terms[item]
        term = Term(replica, item, token, now, len(terms), now)
        for other in terms:
            if other.is_working:
                self._overlap(term, other)
        before = self._preceding(term, lambda other: True)
        if before and before.replica is not replica and token.version <= before.token.version:
            self.violate("token", f"{replica} begins {item} with {token}, after {before.token}")
        terms.append(term)
        self.network.note(f"begins {item}", version=token.version)
        return term

    def step(self, term):
        """Check a step of work: no other process may have begun since."""
        term.last_step = self.network.now
        for other in self.terms[term.item]:
            if other.token.cluster_id == term.token.cluster_id:
                if other.number > term.number:
                    self._overlap(term, other)
            elif other.is_working:
                self._overlap(term, other)

    @contextmanager
    def working(self, term):
        self.step(term)
        term.functions += 1
        try:
            yield
        finally:
            term.functions -= 1

    def _overlap(self, term, other):
        now, is_across = self.network.now, term.token.cluster_id != other.token.cluster_id
        if is_across and not self.plan.durable and self.troubles.hid_clusters(now, now):
            self.counts["overlaps of hidden clusters"] += 1
        else:
            where = " in another cluster" if is_across else ""
            self.violate("one owner", f"{term} works on {term.item}, and so does {other}{where}")

    def _preceding(self, term, holds):
        cluster_id, earlier = term.token.cluster_id, reversed(self.terms[term.item][: term.number])
        return next((one for one in earlier if one.token.cluster_id == cluster_id and holds(one)), None)

    # state

    def runs(self, term, *, is_stateful):
        """Check a start of ``run``. After a lapse of the lease it goes on with the state that it has."""
        term.is_moving = False
        if is_stateful and (not term.is_restored or term.is_saved):
            self.violate("state", f"{term} runs {term.item} before restore or after save")

    def saves(self, term):
        term.saving_since, term.is_moving = self.network.now, True
        if term.handlers or not term.is_restored:
            self.violate("state", f"{term} saves {term.item} while a handler or restore runs")

    def restores(self, term, number, size):
        """Check the state that a term got: that of the term with this number, or None."""
        before, now = self._preceding(term, lambda other: other.is_restored), self.network.now
        if number is not None:
            self.counts["states moved"] += 1
            if before is None or number != before.number or size != self.plan.work(term.item[0]).size:
                self.violate("stale state", f"{term} gets state {number} of {term.item} after {before}")
        elif before is not None:
            if before.is_saved:
                sides = [before.replica.host, term.replica.host, *before.named]
                excuses = self.troubles.between(before.saving_since, now, sides)
            else:
                excuses = self.troubles.between(before.last_step, now)
            self.counts["states lost by a fault"] += 1
            if not excuses:
                what = "was saved" if before.is_saved else "was never saved"
                self.violate(
                    "state arrives", f"{term} gets no state of {term.item}, which {what} by {before}"
                )

    def watch_owners(self, replica):
        """Note whom a member's view names for each state that is on its way."""
        for (name, shard), terms in self.terms.items():
            # each cluster has a state of its own
            for last in {term.token.cluster_id: term for term in terms if term.is_restored}.values():
                if last.is_moving and (owner := replica.find_owner(name, shard)):
                    last.named[str(owner)] = None

    # calls

    def calls(self, caller, item, *, is_patient):
        call = Call(len(self._calls), caller, item, self.network.now, is_patient and caller.is_settled)
        self._calls.append(call)
        return call

    def handles(self, term, number):
        call = self._calls[number]
        if call.ran_at is not None:
            self.violate("call runs once", f"call {number} runs on {term}, and ran at {call.ran_at:.3f}")
        if call.refusal is not None:
            self.violate("not executed", f"call {number} runs on {term} after: {call.refusal}")
        if call.item != term.item or not term.is_restored or term.saving_since < inf:
            self.violate("state", f"{term} handles a call to {call.item} before restore or after save")
        call.ran_at = self.network.now

    def ends(self, call, outcome, *, caller_stayed):
        """Check the response to a call, or its error."""
        self.counts[f"calls: {type(outcome).__name__}"] += 1
        name = f"call {call.number} of {call.caller} to {call.item} at {call.began:.3f}"
        if isinstance(outcome, rapid.NotExecuted):
            call.refusal = str(outcome)
            if call.ran_at is not None:
                self.violate("not executed", f"{name} ran at {call.ran_at:.3f}, but: {outcome}")
        elif isinstance(outcome, bytes) and (call.ran_at is None or outcome != b"%d" % call.number):
            self.violate("call runs once", f"{name} got the response {outcome!r}")
        if not (call.is_patient and caller_stayed) or self.troubles.between(call.began, self.network.now):
            return
        if not isinstance(outcome, bytes):
            self.violate("calls are served", f"{name} failed without a fault: {outcome!r}")
            return
        moves = sum(call.began < term.began <= call.ran_at for term in self.terms[call.item])
        self.counts["calls that met a move"] += bool(moves)
        limit = max(moves, 1) * self.plan.move_takes(self.plan.work(call.item[0]))
        if (waited := call.ran_at - call.began) > limit:
            self.violate("calls wait briefly", f"{name} waited {waited:.2f} s, not at most {limit:.2f} s")

    # failover

    def check_failover(self, item, crashed, removed):
        """Check that an item began anew within one lease of its owner's removal."""
        plan = self.plan
        if len(self.troubles.between(crashed + 1e-3, self.network.now)) > 1:
            return  # an earlier fault has cost another member
        # the lease is waited out as the fastest clock would count it, on what may be the slowest
        limit = 1.1 * plan.lease / (1 - plan.drift) + 8 * plan.latency + 0.2
        waited = next(term.began for term in self.terms[item] if term.began > crashed) - removed
        self.counts["failovers"] += 1
        if waited > limit:
            self.violate("failover", f"{item} resumed {waited:.2f} s after the removal, not {limit:.2f} s")
