"""When a member begins a classic round if no other one does."""

from collections import Counter

import pytest

from rapid.protocol.epoch.agreement import STAGGERED_COORDINATORS
from tests.protocol.fakes import epoch_of
from tests.protocol.harness import Net, view


@pytest.mark.parametrize("size", [5, 30, 100])
def test_coordinators_begin_one_after_another(size: int) -> None:
    """Were it all in one moment, the rounds of a large and busy cluster would keep each other from an end."""
    net = Net()
    nodes = {node.member.endpoint: node for node in net.form(size)}
    settings = net.settings
    in_turn = [epoch_of(nodes[endpoint]) for endpoint in view(next(iter(nodes.values()))).endpoints]
    for mine in in_turn:
        mine.gossip.flood(0.0)  # until then every round waits for the convergecast as well
    turns = [
        (mine.agreement._next_round_delay(0.0) - settings.fast_round_timeout) / settings.coordinator_stagger
        for mine in in_turn
    ]
    assert [int(turn) for turn in turns[:STAGGERED_COORDINATORS]] == list(
        range(min(size, STAGGERED_COORDINATORS))
    )
    others = Counter(int(turn) for turn in turns[STAGGERED_COORDINATORS:])
    assert all(number >= STAGGERED_COORDINATORS for number in others)
    assert max(others.values(), default=0) <= 2 * STAGGERED_COORDINATORS
    assert (
        max(others, default=STAGGERED_COORDINATORS) <= STAGGERED_COORDINATORS + size / STAGGERED_COORDINATORS
    )
