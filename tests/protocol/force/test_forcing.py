"""An operator's request ends with a new cluster, or with the reason why there is none."""

from __future__ import annotations

from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import ClusterId
from rapid.protocol.force.force_new_cluster import REPEATS, TIMEOUT
from rapid.protocol.force.forcing import Forcing
from rapid.protocol.force.succession import Succession
from rapid.protocol.messages import NewClusterForced, ProbeAck
from rapid.protocol.outputs import ForceNewClusterRejected, Notify, Send
from tests.protocol.harness import at
from tests.protocol.process import LAN, state_of
from tests.protocol.situations import ELSEWHERE, HERE
from tests.protocol.test_context import FIVE, context_of


class Operator:
    """Makes requests at member 0 of five."""

    def __init__(self) -> None:
        self.context = context_of(FIVE)
        self.forcing = Forcing(self.context, Succession(self.context))

    def wait(self, *answering: int) -> Configuration | None:
        """These members answer; return the new cluster, if any."""
        for number in answering:
            self.forcing.answered(ProbeAck(at(number), state_of(5, number).member.node_id, 0, HERE, 7, 0))
        self.context.outbox.drain()
        return self.forcing.wake(TIMEOUT * LAN.probe_timeout)

    def rejections(self) -> list[str]:
        events = [output.event for output in self.context.outbox.drain() if isinstance(output, Notify)]
        return [event.reason for event in events if isinstance(event, ForceNewClusterRejected)]


def test_the_others_are_asked_at_once_and_not_again_for_a_second_request() -> None:
    operator = Operator()
    operator.forcing.start(FIVE, 0.0)
    operator.forcing.start(FIVE, 0.0)
    assert operator.forcing.wake(0.01) is None
    asked = [output.to for output in operator.context.outbox.drain() if isinstance(output, Send)]
    assert sorted(asked) == [at(1), at(2), at(3), at(4)]


def test_those_that_have_answered_are_notified_of_their_new_cluster() -> None:
    operator = Operator()
    operator.forcing.start(FIVE, 0.0)
    new = operator.wait(1)
    assert new is not None
    assert len(new.cluster_id) == ClusterId.SIZE
    assert operator.context.outbox.drain() == [Send(at(1), NewClusterForced(at(0), HERE, 7, new))]
    assert operator.forcing.question is None


def test_the_operator_is_told_when_a_quorum_answers() -> None:
    operator = Operator()
    operator.forcing.start(FIVE, 0.0)
    assert operator.wait(1, 2) is None
    assert operator.rejections() == [
        "3 of the 5 voters of version 7 answer: they are a quorum and need no new cluster"
    ]


def test_a_question_that_no_operator_has_asked_ends_without_a_word() -> None:
    operator = Operator()
    for _ in range(2):
        operator.forcing.start_again(FIVE, 0.0)
        operator.forcing.start_again(FIVE, 0.0)
        assert operator.wait(1, 2) is None
        assert operator.rejections() == []
    assert operator.context.stats == {"new_clusters_forced_again": 2}


def test_an_operator_whose_question_was_overtaken_too_often_is_told_to_try_again() -> None:
    """A member that only catches up on old views may need the new cluster as much as before."""
    operator, mine = Operator(), FIVE
    operator.forcing.start(mine, 0.0)
    for _ in range(REPEATS + 1):
        assert operator.forcing.wake(0.0) is None
        assert operator.rejections() == []
        operator.forcing.installed(mine := mine.apply(Cut.of()), 0.0)
    assert operator.rejections() == [
        "the view kept changing while its members were asked: try again if the quorum stays lost"
    ]


def test_an_operator_is_told_when_another_one_was_faster() -> None:
    operator = Operator()
    operator.forcing.start(FIVE, 0.0)
    operator.forcing.installed(Configuration.of(ELSEWHERE, 8, FIVE.members, LAN.k), 0.0)
    assert operator.rejections() == [f"{at(0)} has joined cluster {ELSEWHERE} in the meantime"]
