"""The roll call before a forced cluster, at one process."""

from dataclasses import replace
from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.protocol.context import ANY_NODE
from rapid.protocol.messages import Probe, ProbeAck
from rapid.protocol.outputs import Notify, Send
from rapid.protocol.recovery.forcing import REPEATS, Forcing
from rapid.settings import Settings
from tests.protocol.builders import new_context
from tests.protocol.fakes import named
from tests.protocol.situations import ELSEWHERE, HERE, OTHER

FIVE = Configuration.of(HERE, 7, map(named, range(5)), 10)


class Caller:
    """Member 0, whose roll call the given members answer at once."""

    def __init__(self, answering=(), mine=FIVE, version=7, **options):
        self.context = new_context(named(0).endpoint, Settings(), Random(1), {})
        self.context.identity.member = named(0)
        self.context.install(mine)
        self.forcing = Forcing(self.context, mine, 10.0, **options)
        self.answering, self.version, self.probes = answering, version, []

    def run(self):
        """Return the seconds that the roll call takes."""
        for _ in range(200):
            now = self.forcing.due
            if self.forcing.wake(now):
                return pytest.approx(now - 10.0)
            self.probes += [output for output in self.context.outbox.drain() if isinstance(output, Send)]
            for member in map(named, self.answering):
                self.forcing.on_heard(ProbeAck(member.endpoint, member.node_id, 0, HERE, self.version, 0, 5))
        raise AssertionError("the roll call does not end")

    def reasons(self):
        return [output.event.reason for output in self.context.outbox.drain() if isinstance(output, Notify)]


@pytest.mark.parametrize(("follow_up", "seconds"), [(False, 2.4), (True, 8.4)])
def test_the_processes_that_answer_continue(follow_up, seconds):
    caller = Caller([3], follow_up=follow_up)
    assert caller.run() == seconds
    assert caller.forcing.conclude() == [named(0), named(3)]
    asked = [probe.to for probe in caller.probes]
    assert asked.count(named(3).endpoint) == 1
    assert round(seconds / 0.15) <= asked.count(named(1).endpoint) <= round(seconds / 0.15) + 1
    assert {probe.message.target for probe in caller.probes} == {named(n).node_id for n in range(1, 5)}


def test_a_seat_that_answers_continues_as_well():
    mine = Configuration.of(
        HERE, 7, [replace(named(0), votes=False), named(1)], 10, seats=(named(2), named(3))
    )
    caller = Caller([3], mine)
    caller.run()
    assert caller.forcing.conclude() == [named(0), named(3)]


def test_a_busy_process_waits_longer():
    caller = Caller()
    caller.context.delays.lag = lambda now: 0.1
    assert caller.run() == 3.4


@pytest.mark.parametrize(("answering", "seconds"), [([1, 2], 1.2), ([1, 2, 3, 4], 0.15)])
def test_a_quorum_rejects_the_request_early(answering, seconds):
    caller = Caller(answering)
    assert caller.run() == seconds
    assert caller.forcing.conclude() is None
    assert caller.reasons() == [
        f"{len(answering) + 1} of the 5 voters of version 7 answer: they are a quorum and need no new cluster"
    ]


def test_a_follow_up_waits_for_all_and_rejects_silently():
    caller = Caller([1, 2], follow_up=True)
    assert caller.run() == 8.4
    assert caller.forcing.conclude() is None
    assert not caller.forcing.on_installed(FIVE, 20.0)
    assert caller.reasons() == []


def test_a_member_that_is_behind_has_to_catch_up_first():
    caller = Caller([1], version=9)
    caller.run()
    assert caller.forcing.conclude() is None
    [reason] = caller.reasons()
    assert reason.startswith(f"{named(1).endpoint} is at version 9, and this member is still at version 7")


def test_it_starts_over_in_a_few_later_configurations():
    caller = Caller([1])
    caller.run()
    for version in range(8, 8 + REPEATS):
        later = Configuration.of(HERE, version, FIVE.members, 10)
        assert caller.forcing.on_installed(later, 20.0)
        assert (caller.forcing.roll.configuration, caller.forcing.due) == (later, 20.0)
        assert caller.forcing.roll.present == {named(0).endpoint}
    assert not caller.forcing.on_installed(FIVE, 20.0)
    assert caller.reasons()[0].startswith("the view kept changing")


@pytest.mark.parametrize("size", [0, 2])
def test_an_evicted_process_continues_alone_unless_a_peer_is_in_a_cluster(size):
    peer = named(8).endpoint
    caller = Caller(mine=Configuration.of(HERE, 7, [named(0)], 10), peers=[peer])
    caller.forcing.on_heard(Probe(peer, OTHER, 0, ELSEWHERE, 3, 0, size))
    assert caller.run() == 2.4
    assert {(probe.to, probe.message.target) for probe in caller.probes} == {(peer, ANY_NODE)}
    assert caller.forcing.conclude() == (None if size else [named(0)])
    expected = f"{peer} is a member of cluster {ELSEWHERE}"
    assert [reason.startswith(expected) for reason in caller.reasons()] == [True] * bool(size)
