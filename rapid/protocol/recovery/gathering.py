"""The rule **Gather**: a new cluster waits for enough seeds before its first lease
(docs/internals/ownership.md).
"""

from __future__ import annotations

from zlib import crc32

from rapid.overlay.bounded import BoundedDict
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.messages import Probe, ProbeAck
from rapid.protocol.recovery.node_context import NodeContext

SEEDS_LIMIT = 1024
FIRST_NUMBER = 1 << 49
"""The numbers of all other probes are lower."""


def number_seed(seed: Endpoint) -> int:
    """Return the number of the probes to a seed. It identifies an answer that comes from another address."""
    return FIRST_NUMBER + crc32(str(seed).encode())


class Gathering:
    """Holds back a new cluster's first lease until enough seeds are in its view.

    Joiners inherit the wait with the embargo, as its ``awaited_seeds``. A seed may be a member under another
    address, so the number of a probe shows which seed has answered.
    """

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._asked = BoundedDict[int, Endpoint](SEEDS_LIMIT)
        self._answers = BoundedDict[Endpoint, ProbeAck](SEEDS_LIMIT)
        self._is_seed = self._is_restored = False
        self._members = 0
        """The size that the founder waits for; 0 at any other member."""

    def on_founded(self, needed: int, ended: Configuration | None) -> None:
        """Set how many seeds the new cluster waits for: ``needed``, but no more than ``ended`` had."""
        self._is_seed, self._is_restored = True, False
        self._members = needed if ended is None else min(needed, ended.size)
        seeds = needed if ended is None else min(self._members, self._count_seeds(ended))
        self._context.embargo.awaited_seeds = seeds

    def on_admitted(self, *, is_seed: bool) -> None:
        self._is_seed, self._is_restored, self._members = is_seed, False, 0

    def on_restored(self) -> None:
        """Wait for the seeds again after a restart, because the stored cluster has never granted a lease."""
        if (expected := self._context.options.bootstrap_expect) > 1:
            self._is_restored, self._context.embargo.awaited_seeds = True, expected

    def follow(self, view: Configuration) -> None:
        """End the wait if this view has enough seeds."""
        embargo, seeds = self._context.embargo, self._context.seeds
        if self._is_restored and seeds:
            embargo.awaited_seeds = min(embargo.awaited_seeds, len(seeds) // 2 + 1)
        has_all = self._members and not self.find_missing(view)  # a provider's list may have shrunk
        if view.size >= self._members and (has_all or self._count_seeds(view) >= embargo.awaited_seeds):
            embargo.end_gathering()

    def on_member_heard(self, theirs: Probe | ProbeAck) -> None:
        """Stop waiting for more seeds to join this new cluster if a fellow member no longer waits."""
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

    def identify_seeds(self, view: Configuration) -> None:
        """Probe the seeds in the view whose present process has not answered yet."""
        for seed in filter(None, map(view.member, self._context.seeds)):
            if (ack := self._answers.get(seed.endpoint)) is None or ack.node_id != seed.node_id:
                self.probe(seed.endpoint)

    def founds_alone(self, seed: Endpoint) -> bool:
        """Return whether a seed has answered without ``bootstrap_expect``, and so may found alone."""
        return seed in self._answers and not self._answers[seed].elects

    def find_missing(self, view: Configuration) -> list[Endpoint]:
        return [seed for seed in self._context.seeds if view.participant(self._resolve(seed)) is None]

    def _count_seeds(self, view: Configuration) -> int:
        found = {one for one in map(self._resolve, self._context.seeds) if view.participant(one) is not None}
        return len(found | {self._context.me} if self._is_seed else found)

    def _resolve(self, seed: Endpoint) -> Endpoint:
        return self._answers[seed].sender if seed in self._answers else seed
