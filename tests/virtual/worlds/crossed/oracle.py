"""The promises that a crossed world checks at each step of its work. A broken one ends the run."""

import asyncio
from collections import Counter
from dataclasses import dataclass
from math import inf

import rapid

HEALED_WITHIN = 10.0
"""Seconds after the repair of a partition at which one owner must remain."""
HIDING = ("isolate", "cut", "link", "firewall", "limit_packets", "balance")


class Violation(AssertionError):
    def __init__(self, promise, how):
        super().__init__(f"{promise}: {how}")
        self.promise = promise


@dataclass(eq=False)
class Turn:
    """The work of one process on one item."""

    item: str
    worker: object
    token: rapid.FencingToken
    number: int
    last_step: float = -inf


class Oracle:
    def __init__(self, network, plan):
        self.network, self.plan = network, plan
        self.counts = Counter()
        self._newest, self._last_worked, self._ticks, self._calls = {}, {}, {}, []

    def violate(self, promise, how):
        """End the run. Raising would not do, because the library catches what work raises."""
        self.network.note(f"VIOLATED {promise}: {how}")
        context = {"message": "a promise is broken", "exception": Violation(promise, how)}
        asyncio.get_running_loop().call_exception_handler(context)

    def _may_be_hidden(self, at):
        """The manual's only exception: broken links may hide a second cluster, unless voters are durable."""
        if self.plan.keep_quorum or self.plan.durable:
            return False
        hiding = (one for one in self.network.faults if one.kind in HIDING)
        # the world's own latency never ends, and hides nothing
        return any(0 < one.began <= at <= one.ended + HEALED_WITHIN for one in hiding)

    def begin(self, item, worker, token):
        """Check and record the start of a turn; return it, and its predecessor in the same cluster."""
        self.counts[f"turns: {item.split()[0]}"] += 1
        turn = Turn(item, worker, token, self.counts.total())
        before, self._newest[item, token.cluster_id] = self._newest.get((item, token.cluster_id)), turn
        # a member that works on after a lapse of its lease may keep its token; each grant of a lock is new
        may_repeat = before and before.worker is worker and not item.startswith("lock")
        if before and bytes(token) <= bytes(before.token) and not (may_repeat and token == before.token):
            self.violate("token", f"{worker} has {item} with {token}, after {before.token}")
        self.step(turn)
        return turn, before

    def step(self, turn, *, resumes=False):
        """Check that no other turn has worked on the item since this turn's last step."""
        newest, other = self._newest[turn.item, turn.token.cluster_id], self._last_worked.get(turn.item, turn)
        if newest is not turn:
            self.violate("one owner", f"{turn.worker} works on {turn.item} after {newest.worker} has begun")
        elif other is not turn and turn.last_step > -inf and not resumes:
            self.counts["overlaps of hidden clusters"] += 1
            if not self._may_be_hidden(other.last_step):
                self.violate(
                    "one owner", f"{turn.worker} and {other.worker} work on {turn.item} in two clusters"
                )
        turn.last_step, self._last_worked[turn.item] = self.network.now, turn

    def is_over(self, turn):
        return self._newest[turn.item, turn.token.cluster_id] is not turn

    def last_step(self, item):
        return self._last_worked[item].last_step

    def restore(self, turn, before, state):
        self.counts["states moved"] += state is not None
        if state is not None and (before is None or int(state) != before.number):
            self.violate("stale state", f"{turn.worker} gets the state of turn {state} for {turn.item}")

    def tick(self, tick, turn):
        before, self._ticks[tick] = self._ticks.get(tick), turn
        if before is None or self.plan.at_least_once:
            return
        has_wrong_clock = any(fault.kind in ("drift", "jump") for fault in self.network.faults)
        is_excused = has_wrong_clock or self._may_be_hidden(before.last_step)
        if before.token.cluster_id == turn.token.cluster_id or not is_excused:
            self.violate("tick runs once", f"{tick} runs on {before.worker} and on {turn.worker}")

    async def call(self, send):
        """Make a call with ``send(payload)``, check its outcome, and return whether it has succeeded."""
        number = len(self._calls)
        self._calls.append("sent")
        try:
            response = await send(b"%d" % number)
        except rapid.HandlerError:
            raise
        except rapid.CallError as error:
            self.counts[f"calls: {type(error).__name__}"] += 1
            if isinstance(error, rapid.NotExecuted):
                if self._calls[number] == "run":
                    self.violate("not executed", f"call {number} ran, but: {error}")
                self._calls[number] = "refused"
            return False
        if int(response) != number or self._calls[number] != "run":
            self.violate("call runs once", f"call {number} got the response {response!r}")
        return True

    def handle(self, payload):
        self.counts["calls handled"] += 1
        if (before := self._calls[int(payload)]) != "sent":
            self.violate("call runs once", f"call {int(payload)} runs although it was {before}")
        self._calls[int(payload)] = "run"
