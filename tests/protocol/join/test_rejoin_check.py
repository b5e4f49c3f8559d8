"""An evicted process joins again once nearly all of its probes are answered."""

from math import inf
from random import Random
from types import SimpleNamespace

import pytest

from rapid.overlay.member import Endpoint
from rapid.protocol.join.rejoin_check import (
    REJOIN_PEERS,
    ROUNDS,
    RejoinCheck,
    find_observers,
    former_members,
    rejoin_targets,
)
from rapid.protocol.messages import Probe
from rapid.protocol.outputs import Discover, Send
from rapid.protocol.reasons import Reason
from rapid.settings import Settings
from tests.protocol.builders import configuration, new_context
from tests.protocol.harness import at

LAN = Settings.lan()


class Evicted:
    """Member 0 of a view that no longer has it; it was in one with two more members."""

    def __init__(self, size: int = 4, seeds: tuple[int, ...] = (1,)) -> None:
        self.context = new_context(at(0), LAN, Random(1), {})
        self.context.seeds = tuple(map(at, seeds))
        self.context.install(configuration(size))
        self.last = [at(number) for number in range(size + 2)]
        self.check = RejoinCheck(self.context, self.last, 10.0, 0.5)
        self.looked_up = 0

    def run(self, answers: dict[Endpoint, int], rounds: int = 1) -> bool:
        """Go through so many checks, in which each peer answers so many of its probes."""
        succeeded = False
        for _ in range(rounds):
            left = dict(answers)
            for _ in range(ROUNDS + 1):
                succeeded = self.check.wake(self.check.due)
                for output in self.context.outbox.drain():
                    self.looked_up += isinstance(output, Discover)
                    if isinstance(output, Send) and left.get(output.to, 0):
                        assert isinstance(output.message, Probe)
                        left[output.to] -= 1
                        self.check.on_answered(output.message.sequence)
                        self.check.on_answered(output.message.sequence)  # it counts once
        return succeeded


def test_it_asks_the_seeds_and_some_members_of_both_views() -> None:
    evicted = Evicted()
    assert rejoin_targets(evicted.context, evicted.last)[0] == at(1)
    assert set(rejoin_targets(evicted.context, evicted.last)) == {at(number) for number in range(1, 6)}
    many = Evicted(60)
    targets = rejoin_targets(many.context, [at(number) for number in range(200)])
    assert len(targets) == len(set(targets)) == 1 + 2 * REJOIN_PEERS
    assert at(0) not in targets


def test_it_names_some_members_of_its_former_cluster_to_others() -> None:
    named = former_members(Evicted(60).context)
    assert len(set(named)) == REJOIN_PEERS
    assert former_members(new_context(at(0), LAN, Random(1), {})) == []


def test_the_check_begins_after_a_pause() -> None:
    evicted = Evicted()
    assert evicted.check.due == 10.5
    assert not evicted.check.wake(10.4)
    assert str(evicted.check.reason) == "its probes have not been answered yet"


@pytest.mark.parametrize(
    ("answers", "succeeds"),
    [
        ({1: 5}, True),  # the others may have failed
        ({1: 5, 2: 3}, True),
        ({1: 5, 2: 5, 3: 4, 4: 1}, True),
        ({1: 5, 2: 2}, False),
        ({1: 3}, False),
        ({}, False),
    ],
)
def test_it_succeeds_when_three_quarters_of_the_probes_are_answered(
    answers: dict[int, int], succeeds: bool
) -> None:
    evicted = Evicted()
    assert evicted.run({at(number): count for number, count in answers.items()}) is succeeds
    assert (evicted.check.due == inf) is succeeds


def test_a_cluster_that_probes_this_process_is_asked_when_all_others_are_gone() -> None:
    evicted = Evicted()
    assert not evicted.run({at(9): ROUNDS})
    evicted.check.on_probed(at(9))
    assert evicted.run({at(9): ROUNDS})


def test_after_a_failure_it_waits_longer_and_looks_the_seeds_up_again() -> None:
    evicted = Evicted()
    pauses = []
    for _ in range(6):
        began = evicted.check.due
        evicted.run({})
        ended = began + LAN.probe_timeout * (ROUNDS - 1) / 2 + LAN.probe_timeout
        pauses.append(evicted.check.due - ended)
    assert pauses == pytest.approx([0.5, 1.0, 2.0, 4.0, 8.0, 10 * LAN.probe_interval])
    assert evicted.looked_up == 1 + 6


def test_the_reason_of_a_failure_is_put_in_words() -> None:
    evicted = Evicted()
    evicted.run({})
    assert str(evicted.check.reason).startswith(f"none of these addresses answers: {at(1)}, ")
    evicted.run({at(1): 3})
    assert f"3 of 5 probes to {at(1)} " in str(evicted.check.reason)
    nobody = Evicted(1, seeds=())
    nobody.check = RejoinCheck(nobody.context, [at(0)], 10.0, 0.5)
    nobody.run({})
    assert str(nobody.check.reason) == "no seed and no other member is known"


@pytest.mark.parametrize("size", [5, 6], ids=["a free address", "a held address"])
def test_its_future_observers_are_those_of_a_view_with_its_address(size: int) -> None:
    context = new_context(at(5), LAN, Random(1), {})
    assert find_observers(context, configuration(size)) == configuration(6).observers(at(5))


@pytest.mark.parametrize("is_listed", [False, True])
@pytest.mark.parametrize("uses_leases", [False, True])
def test_a_user_of_leases_stays_out_until_its_witness_lists_it(uses_leases, is_listed):
    evicted = Evicted()
    evicted.context.lease = SimpleNamespace(used=uses_leases)
    evicted.context.witness = SimpleNamespace(
        is_listed=lambda now: now > 10 and is_listed, obstacle=lambda now: Reason(f"unlisted at {now:.1f}")
    )
    stays_out = uses_leases and not is_listed
    assert evicted.run({at(1): ROUNDS}) is not stays_out
    assert (str(evicted.check.reason) == "unlisted at 12.3") is stays_out
