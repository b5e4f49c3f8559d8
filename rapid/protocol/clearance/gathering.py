"""The rule **Gather**: a new cluster waits for enough seeds before its first lease
(docs/internals/ownership.md).
"""

from collections.abc import Iterable, Mapping
from zlib import crc32

from rapid.overlay.bounded import BoundedDict
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.clearance.node_context import NodeContext
from rapid.protocol.founding_rules import count_hosts
from rapid.protocol.messages import Probe, ProbeAck

SEEDS_LIMIT = 1024
IDENTIFYING = 16
"""The most voters that ask the seeds how they found a cluster."""
FIRST_NUMBER = 1 << 49
"""The numbers of all other probes are lower."""


def number_seed(seed: Endpoint) -> int:
    """Return the number of the probes to a seed. It identifies an answer that comes from another address."""
    return FIRST_NUMBER + crc32(str(seed).encode())


class Gathering:
    """Holds back a new cluster's first lease until enough seeds in its view are confirmed.

    A seed is *confirmed* once it has sent a probe or an answer as a member. One that was admitted, but has
    not received the view, may still elect another founder. Members report to the lowest seed in the view.
    That seed and the founder probe the unconfirmed seeds, and announce the end of the wait.

    Joiners inherit the wait with the embargo, as its ``awaited_seeds``. A seed may be a member under another
    address, so the number of a probe shows which seed has answered.
    """

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._asked = BoundedDict[int, Endpoint](SEEDS_LIMIT)
        self._answers = BoundedDict[Endpoint, ProbeAck](SEEDS_LIMIT)
        self._unasked: set[Endpoint] = set()
        self._responders: Mapping[Endpoint, Endpoint] = {}
        """The address under which each seed has answered the founder's election."""
        self._is_seed = self._is_restored = False
        self._members = 0
        """The size that the founder waits for; 0 at any other member."""
        self._heard: set[Endpoint] = set()
        self._reported_to: Endpoint | None = None
        self._asks_at: float | None = None

    def on_founded(
        self, needed: int, ended: Configuration | None, responders: Mapping[Endpoint, Endpoint]
    ) -> None:
        """Set how many seeds the new cluster waits for: ``needed``, but no more than ``ended`` had."""
        self.on_admitted(is_seed=True)
        size = min(needed, self._context.options.bootstrap_expect)  # a provider's list may shrink to so few
        self._members = size if ended is None else min(size, ended.size)
        self._responders = responders
        most = needed if ended is None else len(self._find_seeds(ended))
        self._context.embargo.awaited_seeds = min(needed, most)

    def on_admitted(self, *, is_seed: bool) -> None:
        self._is_seed, self._is_restored, self._members = is_seed, False, 0
        self._heard, self._reported_to, self._asks_at = set(), None, None

    def on_restored(self) -> None:
        """Wait for the seeds again after a restart, because the stored cluster has never granted a lease."""
        if (expected := self._context.options.bootstrap_expect) > 1:
            self._is_restored, self._context.embargo.awaited_seeds = True, expected

    def follow(self, view: Configuration, now: float) -> None:
        """End the wait if enough seeds of this view are confirmed, or else send the probes that are due."""
        context, embargo, me = self._context, self._context.embargo, self._context.me
        if self._is_restored and context.seeds:
            others = [seed for seed in context.seeds if seed != me]
            hosts = count_hosts(others, [me] if me in context.seeds else [], context.options.bootstrap_expect)
            embargo.awaited_seeds = (hosts - (me == min(context.seeds))) // 2 + 1
        seeds = self._find_seeds(view)
        has_all = self._members and not self.find_missing(view)  # a provider's list may have shrunk
        needed = min(len(seeds), embargo.awaited_seeds) if has_all else embargo.awaited_seeds
        if view.size < self._members or len(seeds) < needed:
            return
        unheard, lowest = seeds - self._heard - {me}, min(seeds, default=me)
        is_collector = bool(self._members) or lowest == me
        if len(seeds) - len(unheard) >= needed:
            embargo.end_gathering()
            self._probe_members(view, self._heard if is_collector else ())
        elif is_collector and now >= (self._asks_at or now):
            # the first round is left to the seeds, which report by themselves
            self._probe_members(view, unheard if self._asks_at else ())
            self._asks_at = now + context.settings.probe_interval
        elif lowest not in (me, self._reported_to) and (me in seeds or now >= embargo.until):
            self._reported_to = lowest
            self._probe_members(view, [lowest])

    def on_member_heard(self, theirs: Probe | ProbeAck) -> None:
        """Confirm a fellow member, and stop waiting for more seeds if it no longer waits."""
        if theirs.size:
            self._heard.add(theirs.sender)
        waits = theirs.embargo is not None and theirs.embargo.awaited_seeds
        if theirs.size and not (waits or theirs.quorum_lost or self._members):
            self._context.embargo.end_gathering()

    def probe(self, seed: Endpoint) -> None:
        """Ask which process is at this address."""
        self._asked[number := number_seed(seed)] = seed
        self._context.probe_address(seed, number)

    def on_ack(self, ack: ProbeAck) -> None:
        if (seed := self._asked.get(ack.sequence)) is not None:
            self._answers[seed] = ack
            self._unasked.discard(seed)

    def identify_seeds(self, view: Configuration) -> None:
        """Probe the seeds in the view whose present process has not answered yet.

        Each probe opens a connection, and those of many voters would overload a seed. These assume the worst.
        """
        for seed in filter(None, map(view.member, self._context.seeds)):
            if (ack := self._answers.get(seed.endpoint)) is None or ack.node_id != seed.node_id:
                if view.voter_count <= IDENTIFYING:
                    self.probe(seed.endpoint)
                else:
                    self._unasked.add(seed.endpoint)

    def founds_alone(self, seed: Endpoint) -> bool:
        """Return whether a seed was a member that may lack ``bootstrap_expect``, and so may found alone."""
        return seed in self._unasked or (
            seed in self._answers and not self._answers[seed].sender_elects_founder
        )

    def find_missing(self, view: Configuration) -> list[Endpoint]:
        return [seed for seed in self._context.seeds if view.participant(self._resolve(seed)) is None]

    def _probe_members(self, view: Configuration, addresses: Iterable[Endpoint]) -> None:
        for address in sorted(filter(view.participant, addresses)):
            self._context.probe_address(address)

    def _find_seeds(self, view: Configuration) -> set[Endpoint]:
        found = {one for one in map(self._resolve, self._context.seeds) if view.participant(one) is not None}
        return found | {self._context.me} if self._is_seed else found

    def _resolve(self, seed: Endpoint) -> Endpoint:
        return self._answers[seed].sender if seed in self._answers else self._responders.get(seed, seed)
