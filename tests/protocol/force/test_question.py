"""The question to the members of a cluster whether they are alive, before a new one is forced."""

from __future__ import annotations

from math import inf

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Member, NodeId
from rapid.protocol.acceptance import VERSIONS_AHEAD
from rapid.protocol.force.force_alone import ATTEMPTS, ForceAlone
from rapid.protocol.force.force_new_cluster import ForceNewCluster, contradiction
from rapid.protocol.messages import NewClusterForced
from rapid.settings import Settings
from tests.protocol.harness import at
from tests.protocol.situations import ELSEWHERE

LAN = Settings.lan()


def asked(size: int = 5, version: int = 7) -> tuple[ForceNewCluster, Configuration]:
    members = [Member(at(number), NodeId(number.to_bytes(16, "big"))) for number in range(size)]
    configuration = Configuration.of(ClusterId(b"c" * 16), version, members, 10)
    return ForceNewCluster(members[0], configuration, LAN, 0.0), configuration


def answer(
    question: ForceNewCluster,
    number: int,
    *,
    version: int = 7,
    cluster: bytes = b"c",
    process: int | None = None,
) -> None:
    node_id = NodeId((number if process is None else process).to_bytes(16, "big"))
    question.answered(at(number), node_id, ClusterId(cluster * 16), version)


def test_members_that_have_not_answered_are_asked_again() -> None:
    question, _ = asked()
    times = dict.fromkeys(range(1, 5), 0)
    while not question.over(0.0, question.due):
        for member in question.ask(question.due):
            times[member.endpoint.port - 7000] += 1
        answer(question, 1)
    assert times[1] == 1
    assert times[2] == times[4] >= 10, "with 30 % of loss one of 10,000 has both ways fail each time"
    assert question.outcome(ClusterId(b"n" * 16)).endpoints != ()
    assert set(question.outcome(ClusterId(b"n" * 16)).endpoints) == {at(0), at(1)}


def test_a_busy_process_waits_longer_for_the_answers() -> None:
    question, _ = asked()
    end = 4 * LAN.probe_timeout
    assert question.over(0.0, end)
    assert not question.over(0.1, end)
    assert question.over(0.1, end + 1.0)


def test_only_members_of_this_cluster_at_this_version_count() -> None:
    question, configuration = asked()
    answer(question, 1, cluster=b"x")
    answer(question, 2, process=9)
    answer(question, 3, version=6)
    question.answered(at(77), NodeId(bytes(16)), configuration.cluster_id, 7)
    question.answered(at(4), NodeId((4).to_bytes(16, "big")), None, 0)
    assert question.refusal() is None
    assert set(question.outcome(ClusterId(b"n" * 16)).endpoints) == {at(0), at(3)}, "one is behind"


def test_a_member_that_changes_cluster_before_the_end_does_not_count() -> None:
    question, _ = asked()
    answer(question, 1)
    answer(question, 1, cluster=b"x")
    assert question.outcome(ClusterId(b"n" * 16)).size == 1


def test_a_member_that_is_behind_catches_up_before_it_forces() -> None:
    question, configuration = asked()
    answer(question, 1, version=8)
    assert question.refusal() == (
        f"{at(1)} is at version 8, and this member is still at version 7: try again once it has caught up"
    )
    newer = Configuration.of(configuration.cluster_id, 8, configuration.members, 10)
    again: ForceNewCluster | None = question
    for _ in range(3):
        assert again is not None
        again = again.again(newer, 1.0)
    assert again is not None
    assert again.configuration is newer
    assert again.again(newer, 1.0) is None, "where views follow each other there is a quorum"


def test_members_at_later_versions_count_for_the_quorum() -> None:
    question, _ = asked()
    answer(question, 1, version=8)
    answer(question, 2)
    assert question.refusal() is not None
    assert str(question.refusal()).startswith("3 of the 5 voters of version 7 answer")


def test_a_quorum_of_answers_ends_the_question_early_and_all_answers_at_once() -> None:
    question, _ = asked()
    for number in (1, 2):
        answer(question, number)
    assert not question.over(0.0, 1.99 * LAN.probe_timeout)
    assert question.over(0.0, 2 * LAN.probe_timeout)
    for number in (3, 4):
        answer(question, number)
    assert question.over(0.0, 0.0)


def test_where_no_voter_has_answered_the_member_becomes_one() -> None:
    members = [
        Member(at(number), NodeId(number.to_bytes(16, "big")), votes=number > 2) for number in range(5)
    ]
    old = Configuration.of(ClusterId(b"c" * 16), 7, members, 10)
    question = ForceNewCluster(members[0], old, LAN, 0.0)
    question.answered(at(1), members[1].node_id, old.cluster_id, 7)
    new = question.outcome(ClusterId(b"n" * 16))
    assert (new.version, new.size, new.voters) == (8, 2, (at(0),))


# -- an evicted process that finds no cluster


def alone() -> ForceAlone:
    _, last = asked()
    return ForceAlone(last, [at(1), at(2)], LAN, 5.0)


def test_all_known_peers_are_asked_several_times() -> None:
    question, times = alone(), list[float]()
    while question.ask(now := question.due):
        times.append(now)
    pause = 2 * LAN.probe_timeout / ATTEMPTS
    assert times == pytest.approx([5.0 + turn * pause for turn in range(ATTEMPTS)])
    assert question.due == inf


def test_an_evicted_process_goes_on_alone_when_nobody_is_in_a_cluster() -> None:
    question, me = alone(), Member(at(0), NodeId(b"m" * 16), {"role": "cache"}, votes=False)
    question.answered(at(1), None, 0)
    question.answered(at(2), ClusterId(b"c" * 16), 0)
    assert question.refusal() is None
    new = question.outcome(me, ClusterId(b"n" * 16))
    assert (new.cluster_id, new.version, new.k) == (ClusterId(b"n" * 16), 8, 10)
    assert new.members == (Member(at(0), NodeId(b"m" * 16), {"role": "cache"}, votes=True),)


def test_an_evicted_process_does_not_go_on_alone_beside_a_cluster() -> None:
    question = alone()
    question.answered(at(2), ClusterId(b"c" * 16), 3)
    question.answered(at(1), None, 0)
    assert question.refusal() == (
        f"{at(2)} is a member of cluster {ClusterId(b'c' * 16)}, which has 3: this process was evicted and "
        "joins that by itself; where it has no quorum either, force a new cluster there"
    )


@pytest.mark.parametrize(
    ("replaced_at", "version", "founder", "problem"),
    [
        (7, 8, (1, 1), None),
        (7, 8, (1, 9), "new_cluster_with_strangers"),
        (7, 8, (9, 9), "new_cluster_with_strangers"),
        (7, 9, (9, 9), None),  # it has joined the new cluster
        (8, 9, (9, 9), None),  # it has joined the old one
        (7, 7 + VERSIONS_AHEAD, (1, 1), None),
        (7, 8 + VERSIONS_AHEAD, (1, 1), "implausible_version"),
    ],
)
def test_the_first_view_of_a_forced_cluster_has_only_members_of_the_view_that_it_replaces(
    replaced_at: int, version: int, founder: tuple[int, int], problem: str | None
) -> None:
    (_, mine), (address, process) = asked(), founder
    theirs = Configuration.of(ELSEWHERE, version, [Member(at(address), NodeId(process.to_bytes(16)))], 10)
    assert contradiction(NewClusterForced(at(1), mine.cluster_id, replaced_at, theirs), mine) == problem


def test_a_repeated_question_has_its_whole_time_and_ends_on_time_when_a_quorum_answers() -> None:
    first, mine = asked()
    question, end = first.again(mine, 100.0), 100.0 + 2 * LAN.probe_timeout
    assert question is not None
    answer(question, 1)
    answer(question, 2)
    assert not question.over(0.0, end - 0.01)
    question.ask(end - 0.01)
    assert question.due == end


def test_a_member_that_was_ahead_and_has_moved_to_another_cluster_is_no_obstacle() -> None:
    question, _ = asked()
    answer(question, 1, version=8)
    answer(question, 1, cluster=b"x")
    assert question.refusal() is None
