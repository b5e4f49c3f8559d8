"""A joiner that gives up may still be admitted, so it tells those that it has asked; and other answers."""

from math import inf

import pytest

from rapid.overlay.member import ClusterId, Endpoint, NodeId
from rapid.protocol.join.join_attempt import OBSERVER_WAIT
from rapid.protocol.messages import (
    Admitted,
    ConfigurationRequest,
    JoinReply,
    JoinRequest,
    JoinStatus,
    Leaving,
)
from rapid.protocol.roll_call import RollCall
from rapid.settings import Settings
from tests.protocol.builders import configuration
from tests.protocol.harness import at
from tests.protocol.joiner_harness import HERE, JoinerHarness, Seed, saying
from tests.support.node_ids import id_of

LAN = Settings.lan()
TIMEOUT = LAN.join_attempt_timeout
OTHER = id_of("other")
OBSERVER = at(20)
OBSERVERS = {at(1), OBSERVER, at(21)}
"""Whom a joiner asks when the seed ``at(1)`` says that it is safe to join."""


def asking() -> JoinerHarness:
    """A joiner that has asked the observers of version 7."""
    joiner = JoinerHarness(at(1))
    joiner.seeds[at(1)] = saying(JoinStatus.SAFE_TO_JOIN, at(1))
    joiner.run(1.0)
    return joiner


def told(joiner: JoinerHarness) -> list[tuple[float, Endpoint]]:
    """Whom it has told that it has given up, and when."""
    return joiner.requests(Leaving)


def reply(
    status: JoinStatus, *observers: Endpoint, sender: Endpoint = OBSERVER, version: int = 7
) -> JoinReply:
    return JoinReply(sender, status, HERE, version, observers)


def test_a_joiner_that_has_asked_no_observer_ends_at_once() -> None:
    joiner = JoinerHarness(at(1))
    joiner.run(1.5)
    assert not joiner.joining.may_be_admitted(joiner.now)
    assert not joiner.joining.withdraw(joiner.now)
    assert joiner.joining.due == inf


def test_the_observers_are_told_until_the_time_is_over_in_which_they_may_admit_it() -> None:
    joiner = asking()
    assert joiner.joining.may_be_admitted(joiner.now)
    assert joiner.joining.withdraw(joiner.now)
    joiner.run(OBSERVER_WAIT * TIMEOUT - 0.01)
    assert joiner.joining.may_be_admitted(joiner.now)
    joiner.run(60.0)
    assert not joiner.joining.may_be_admitted(joiner.now)
    times = [1.0 + pause * TIMEOUT / 2 for pause in range(2 * OBSERVER_WAIT + 1)]
    assert sorted(told(joiner)) == sorted((when, observer) for when in times for observer in OBSERVERS)
    leaving = next(message for _, _, message in joiner.sent if isinstance(message, Leaving))
    assert leaving == Leaving(at(0), joiner.member.node_id, HERE, 7)


def test_a_joiner_that_does_not_wait_tells_them_once() -> None:
    joiner = asking()
    assert joiner.joining.withdraw(joiner.now, waits=False)
    assert not joiner.joining.may_be_admitted(joiner.now)
    joiner.run(60.0)
    assert {to for _, to in told(joiner)} == OBSERVERS
    assert len(told(joiner)) == 3


def test_it_ends_when_no_observer_will_admit_it() -> None:
    joiner = asking()
    joiner.joining.withdraw(joiner.now)
    joiner.joining.on_replied(reply(JoinStatus.UNREACHABLE, at(20), at(21), at(77)), joiner.now)
    assert joiner.joining.may_be_admitted(joiner.now)
    joiner.run(TIMEOUT / 2)
    assert [to for _, to in told(joiner)[3:]] == [at(1)]
    joiner.joining.on_replied(reply(JoinStatus.UNREACHABLE, at(1), sender=at(1)), joiner.now)
    assert not joiner.joining.may_be_admitted(joiner.now)
    assert joiner.joining.due == joiner.now


@pytest.mark.parametrize(("version", "over"), [(7, False), (8, True)])
def test_it_ends_when_the_next_view_does_not_have_it(version: int, over: bool) -> None:
    joiner = asking()
    joiner.joining.withdraw(joiner.now)
    joiner.joining.on_replied(reply(JoinStatus.SAFE_TO_JOIN, version=version), joiner.now)
    assert joiner.joining.may_be_admitted(joiner.now) is not over


@pytest.mark.parametrize("case", ["another cluster", "a stranger", "another answer"])
def test_other_answers_do_not_end_the_wait(case: str) -> None:
    joiner = asking()
    joiner.joining.withdraw(joiner.now)
    answer = reply(JoinStatus.SAFE_TO_JOIN, version=8)
    if case == "another cluster":
        answer.cluster_id = ClusterId(b"e" * 16)
    elif case == "a stranger":
        answer.sender = at(99)
    else:
        answer.status = JoinStatus.NOT_A_MEMBER
    joiner.joining.on_replied(answer, joiner.now)
    assert joiner.joining.may_be_admitted(joiner.now)


def test_a_joiner_that_is_admitted_after_all_asks_for_its_view_at_once() -> None:
    """It has to be a member to leave."""
    joiner = asking()
    joiner.joining.withdraw(joiner.now)
    joiner.joining.on_admitted(Admitted(at(20), HERE, 8), joiner.now)
    joiner.run(0.0)
    assert joiner.requests(ConfigurationRequest) == [(1.0, at(20))]
    joiner.joining.on_admitted(Admitted(at(21), HERE, 8), joiner.now)
    joiner.joining.on_replied(reply(JoinStatus.SAFE_TO_JOIN, version=8), joiner.now)
    assert joiner.joining.may_be_admitted(joiner.now), "the view is on its way"
    joiner.run(TIMEOUT / 2 + 0.01)
    assert len(joiner.requests(ConfigurationRequest)) == 1
    joiner.joining.on_admitted(Admitted(at(21), HERE, 8), joiner.now)
    joiner.run(0.0)
    assert [to for _, to in joiner.requests(ConfigurationRequest)] == [at(20), at(21)]


def test_an_admitted_joiner_asks_for_its_view_when_none_arrives() -> None:
    joiner = asking()
    joiner.joining.on_admitted(Admitted(at(20), HERE, 8), joiner.now)
    assert joiner.joining.may_be_admitted(60.0), "whenever the view arrives"
    joiner.run(TIMEOUT / 2 - 0.01)
    assert not joiner.requests(ConfigurationRequest)
    joiner.run(0.02)
    assert joiner.requests(ConfigurationRequest) == [(1.0 + TIMEOUT / 2, at(20))]
    (request,) = (message for _, _, message in joiner.sent if isinstance(message, ConfigurationRequest))
    assert request == ConfigurationRequest(at(0), HERE, None, joiner.member.node_id)


# -- seeds of a cluster with another name


def foreign(joiner: JoinerHarness, seed: Endpoint) -> None:
    """This seed answers its last request, and its cluster has another name."""
    attempt = joiner.join_requests[-1].attempt
    answer = JoinReply(seed, JoinStatus.INCOMPATIBLE, None, 0, (), attempt=attempt, cluster_name="orders")
    joiner.follow(joiner.joining.foreign(answer, joiner.now))


def test_a_join_fails_when_all_seeds_have_another_cluster_name() -> None:
    joiner = JoinerHarness(at(1), at(2), cluster_name="cache")
    joiner.run(0.0)
    foreign(joiner, at(1))
    joiner.run(0.0)
    assert [to for _, to in joiner.asked] == [at(1), at(2)], "the next one is asked at once"
    assert joiner.failed is None
    foreign(joiner, at(2))
    assert joiner.failed is not None
    assert joiner.failed.startswith(f"{at(2)} refused: ")
    assert "cache" in joiner.failed
    assert "orders" in joiner.failed


@pytest.mark.parametrize("expected", [1, 2])
def test_a_process_that_may_found_a_cluster_waits_for_others_with_its_name(expected: int) -> None:
    joiner = JoinerHarness(at(0), at(1), cluster_name="cache", founds=True, expected=expected)
    joiner.run(0.0)
    foreign(joiner, at(1))
    assert joiner.failed is None


def test_an_answer_that_was_not_asked_for_refuses_nobody() -> None:
    joiner = JoinerHarness(at(1), cluster_name="cache")
    joiner.run(0.0)
    answer = JoinReply(at(1), JoinStatus.INCOMPATIBLE, None, 0, (), attempt=77, cluster_name="orders")
    joiner.follow(joiner.joining.foreign(answer, joiner.now))
    assert joiner.failed is None


# -- after an eviction


def outside(process: Endpoint, node_id: NodeId) -> Seed:
    """This process is in no cluster."""

    def answer(request: JoinRequest) -> JoinReply:
        return JoinReply(
            process, JoinStatus.NOT_A_MEMBER, None, 0, (), node_id=node_id, attempt=request.attempt
        )

    return answer


@pytest.mark.parametrize(("restarted", "founds"), [((), False), ((1,), False), ((1, 2), True)])
def test_an_evicted_seed_founds_a_cluster_only_when_most_voters_of_its_own_have_ended(
    restarted: tuple[int, ...], founds: bool
) -> None:
    view = configuration(3)
    joiner = JoinerHarness(at(0), at(1), at(2), founds=True, former=RollCall(view))
    for number in (1, 2):
        member = view.member(at(number))
        assert member is not None
        joiner.seeds[at(number)] = outside(at(number), OTHER if number in restarted else member.node_id)
    joiner.run(10.0)
    assert (joiner.founded is not None) is founds
