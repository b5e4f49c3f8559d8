"""No leases while most seeds have another cluster name or secret."""

from dataclasses import replace

import pytest

from rapid.protocol.clearance.gathering import number_seed
from rapid.protocol.events import FOREIGN_CLUSTER
from rapid.protocol.messages import Probe
from rapid.protocol.outputs import Outranked
from rapid.protocol.recovery.foreign_seeds import ForeignSeeds
from tests.protocol.harness import at
from tests.protocol.process import LAN
from tests.protocol.situations import member


def prepare(seeds, **options):
    """Return a member of the cluster of 0, 1 and 2, its context, and its rule."""
    process = member(**options)
    context = process.node._context
    context.set_seeds(map(at, seeds))
    process.sent(Probe)
    process.outputs.clear()
    return process, context, ForeignSeeds(context, process.node._parts.rivals)


@pytest.mark.parametrize(
    ("seeds", "foreign", "case", "stops"),
    [
        ((1, 8, 9), (8, 9), "", True),
        ((1, 8, 9), (8, 1), "", False),
        ((1, 2, 8), (8,), "recent", False),
        ((1, 8), (8,), "", False),
        ((1, 8), (8,), "recent", True),
        ((1, 8), (8,), "outranked", True),
        ((8, 9), (8,), "", True),
        ((8, 9), (8, 9), "non-voter", False),
        ((8, 9), (8, 9), "witness", False),
    ],
)
def test_a_voter_stops_when_foreign_seeds_outnumber_the_others(seeds, foreign, case, stops):
    process, context, rule = prepare(seeds, witness_wait=10.0 if case == "witness" else None)
    context.identity.become(replace(context.member, votes=case != "non-voter"))
    context.embargo.reset(0.0, recent=case == "recent")
    if case == "outranked":
        context.embargo.restart(0.0, FOREIGN_CLUSTER)
    until = context.embargo.until
    for seed in foreign:
        rule.on_foreign(number_seed(at(seed)), 1.0)
    assert (context.embargo.until > until) is stops
    assert process.events(Outranked) == [Outranked(FOREIGN_CLUSTER, None, case == "recent")] * stops


@pytest.mark.parametrize(("seeds", "rounds"), [((1, 2, 0, 7, 8, 9), 2), ((1, 2, 0, 7, 8), 0)])
def test_a_new_foreign_seed_has_all_missing_ones_asked_if_they_are_half(seeds, rounds):
    process, _, rule = prepare(seeds)
    for seed, now in (7, 0.0), (8, 0.1), (8, 0.5), (9, LAN.probe_timeout), (9, 5.0):
        rule.on_foreign(number_seed(at(seed)), now)
    assert [to for to, _ in process.sent(Probe)] == [at(7), at(8), at(9)] * rounds


def test_a_seed_with_another_secret_is_foreign():
    process, _, _ = prepare((8,))
    process.node.on_tls_mismatch(at(8), 1.0)
    assert process.events(Outranked) == [Outranked(FOREIGN_CLUSTER)]
