"""The states of a process outside a cluster."""

from unittest.mock import Mock

from rapid.protocol.join.join_timer import JoinTimer
from rapid.protocol.join.rejoin_check import RejoinCheck
from rapid.protocol.outputs import Send
from rapid.protocol.states import Rejoining
from tests.protocol.harness import at
from tests.protocol.process import LAN
from tests.protocol.test_context import context_of


def test_an_evicted_process_checks_its_link_to_a_former_member_that_probes_it_and_remembers_that() -> None:
    context = context_of()
    check = RejoinCheck(context, (), 0.0, 0.5)
    state = Rejoining(check, (at(1),), JoinTimer(LAN, 0.0, rejoining=True))
    state.on_probed(at(9))
    state.on_probed(at(9))
    check.wake(state.due)
    assert [output.to for output in context.outbox.drain() if isinstance(output, Send)] == [at(9)]
    assert state.last_members == (at(1), at(9))


def test_a_probation_learns_of_a_former_member_that_probes_the_process() -> None:
    check, probation = RejoinCheck(context_of(), (), 0.0, 0.5), Mock()
    Rejoining(check, (), JoinTimer(LAN, 0.0, rejoining=True), probation).on_probed(at(9))
    probation.on_probed.assert_called_once_with(at(9))
