"""Whom a joiner asks, whose answers it accepts, and which clusters it knows to live."""

from dataclasses import replace
from math import inf

import pytest

from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.join.contacts import (
    CLUSTER_MEMORY,
    NAMED_LIMIT,
    NO_TRUSTED_CLUSTERS,
    TRUSTED_LIMIT,
    Contacts,
    TrustedClusters,
    not_admitted,
)
from rapid.protocol.join.join_round import PEERS_LIMIT, JoinRound
from rapid.protocol.join.join_timer import LONGEST, JoinTimer
from rapid.protocol.messages import JoinCause, JoinReply, JoinStatus
from rapid.settings import Settings
from tests.protocol.harness import at
from tests.support.node_ids import id_of

LAN = Settings.lan()
HERE, ELSEWHERE = ClusterId(b"h" * 16), ClusterId(b"e" * 16)
ME = Member(at(0), id_of(0))


def contacts(*seeds: int, trusted: TrustedClusters = NO_TRUSTED_CLUSTERS) -> Contacts:
    """Those of the process at ``at(0)`` in its first round."""
    mine = Contacts(at(0), LAN, trusted)
    mine.on_discovered([at(seed) for seed in seeds])
    mine.begin_round()
    return mine


def reply(status: JoinStatus, cluster_id: ClusterId | None, sender: Endpoint | None = None) -> JoinReply:
    return JoinReply(sender or at(1), status, cluster_id, 1, ())


# -- seeds


def test_a_process_does_not_ask_itself() -> None:
    mine = contacts(0, 1, 2, 1)
    assert mine.seeds == (at(1), at(2))
    assert mine.is_seed
    assert mine.is_first_seed
    assert not contacts(1, 0).is_first_seed
    assert not contacts(1, 2).is_seed
    assert not contacts().is_first_seed


def test_another_address_of_this_process_is_no_other_seed() -> None:
    mine = contacts(1, 2)
    mine.record_own_address(at(1))
    assert mine.begin_round() == [at(2)]
    assert mine.is_first_seed


def test_new_seeds_count_from_the_next_round_on() -> None:
    mine = contacts(1)
    mine.on_discovered([at(2)])
    assert mine.seeds == (at(1),)
    assert mine.expects(at(1))
    assert mine.expects(at(2))
    assert mine.begin_round() == [at(2)]
    assert not mine.expects(at(1))


# -- members that nobody has asked


@pytest.mark.parametrize(
    ("trusted", "known", "options", "asked"),
    [
        (NO_TRUSTED_CLUSTERS, False, {}, False),
        (NO_TRUSTED_CLUSTERS, True, {}, True),
        (NO_TRUSTED_CLUSTERS, False, {"is_wanted": True}, True),
        (TrustedClusters(frozenset({HERE})), False, {}, True),
        (TrustedClusters(frozenset({ELSEWHERE})), False, {}, False),
        (TrustedClusters(named=True), False, {}, True),
    ],
)
def test_a_member_that_probes_is_asked_when_its_cluster_is_the_right_one(
    trusted: TrustedClusters, known: bool, options: dict[str, bool], asked: bool
) -> None:
    mine = contacts(1, trusted=trusted)
    if known:
        mine.on_answered(reply(JoinStatus.SAFE_TO_JOIN, HERE), 0.0)
    given = {"is_wanted": False, "as_seed": False, **options}
    assert mine.on_probed(at(5), HERE, **given) is asked
    assert mine.is_asked(at(5)) is asked
    assert (mine.untrusted == at(5)) is not asked
    assert mine.begin_round() == [at(1), *([at(5)] if asked else [])]


def test_a_common_seed_means_the_same_cluster() -> None:
    assert contacts(0, 1).on_probed(at(5), HERE, is_wanted=False, as_seed=True)
    assert not contacts(1, 2).on_probed(at(5), HERE, is_wanted=False, as_seed=True)


def test_few_probers_and_clusters_are_remembered_and_the_newest() -> None:
    mine = contacts(1, trusted=TrustedClusters(named=True))
    for number in range(10, 10 + TRUSTED_LIMIT + 1):
        mine.on_probed(at(number), HERE, is_wanted=False, as_seed=False)
    assert mine.begin_round() == [at(1), at(11), at(12), at(13)]
    mine = contacts(1)
    clusters = [ClusterId(bytes([number]) * 16) for number in range(TRUSTED_LIMIT + 1)]
    for cluster_id in (*clusters, clusters[1]):
        mine.on_answered(reply(JoinStatus.SAFE_TO_JOIN, cluster_id), 0.0)
    known = [mine.on_probed(at(20), cluster_id, is_wanted=False, as_seed=False) for cluster_id in clusters]
    assert known == [False, True, True, True]


def test_the_answers_of_members_that_others_have_named_are_expected() -> None:
    mine = contacts(1)
    assert not mine.expects(at(7))
    mine.expect_senders(at(7), at(8))
    assert mine.expects(at(7))
    mine.expect_senders(*(at(100 + number) for number in range(NAMED_LIMIT - 1)))
    assert not mine.expects(at(7)), "the oldest is forgotten"
    assert mine.expects(at(8))


# -- clusters that live


def test_a_process_founds_no_cluster_for_a_while_after_it_has_heard_of_one() -> None:
    mine = contacts(1)
    assert mine.cluster_until == -inf
    mine.on_answered(reply(JoinStatus.NOT_A_MEMBER, None), 5.0)
    assert mine.cluster_until == -inf
    mine.on_answered(reply(JoinStatus.SAFE_TO_JOIN, HERE), 5.0)
    mine.record_live_cluster(ELSEWHERE, 4.0)
    assert mine.cluster_until == 5.0 + CLUSTER_MEMORY * LAN.join_attempt_timeout


@pytest.mark.parametrize("status", [JoinStatus.NOT_A_MEMBER, JoinStatus.GRANTED])
def test_a_cluster_that_has_ended_does_not_live_again(status: JoinStatus) -> None:
    mine = contacts(1)
    mine.record_live_cluster(HERE, 5.0)
    mine.on_answered(reply(status, HERE), 6.0)
    mine.record_live_cluster(HERE, 7.0)
    assert mine.cluster_until == -inf


def test_only_a_process_that_was_a_member_distinguishes_clusters() -> None:
    assert not contacts(1).is_other_cluster(HERE)
    former = contacts(1, trusted=TrustedClusters(frozenset({HERE})))
    assert not former.is_other_cluster(HERE)
    assert former.is_other_cluster(ELSEWHERE)


# -- what it tells its user


def refusal(observer: int, detail: str) -> JoinReply:
    return JoinReply(at(1), JoinStatus.UNREACHABLE, HERE, 7, (at(observer),), detail)


def test_the_problems_of_a_joiner_are_put_in_words() -> None:
    mine = contacts(0, 1)
    assert str(mine.problems(ME)) == ""
    assert str(mine.problems(Member(at(0), ME.node_id, votes=False))) == (
        f"; {at(0)} is a seed, but founds no cluster since it does not vote"
    )
    for number, detail in ((5, "no answer"), (6, "other name"), (7, "no answer")):
        mine.on_refused(refusal(number, detail))
    assert str(mine.problems(ME)) == (
        f": {at(0)} was refused by its observers {at(5)}, {at(7)} (no answer) and by {at(6)} (other name)"
    )
    mine = contacts(1)
    mine.on_probed(at(9), HERE, is_wanted=False, as_seed=False)
    assert str(mine.problems(ME)) == (
        f"; {at(9)} probes {at(0)}, but no seed is known to be in its cluster: "
        "if this process should join that cluster, list that member as a seed, or use cluster_name"
    )


def test_a_joiner_says_why_its_cluster_did_not_admit_it() -> None:
    answer = reply(JoinStatus.SAFE_TO_JOIN, HERE)
    assert str(not_admitted(answer, at(0))) == f"cluster {HERE} has not admitted this process yet"
    answer.old_observers, answer.detail, answer.cause = (at(3),), "its quorum is lost", JoinCause.QUORUM_LOST
    assert str(not_admitted(answer, at(0))) == (
        f"cluster {HERE} has not admitted this process yet: an earlier process at {at(0)} is still a "
        f"member ({at(1)}: its quorum is lost); start its missing voters, or force a new cluster if they are"
        " permanently lost"
    )
    answer.crowd = 345
    assert f"{at(1)}: 345 " in str(not_admitted(answer, at(0)))


# -- rounds, and their time


def test_each_peer_is_asked_once_in_a_round_and_may_be_postponed_once() -> None:
    peers = JoinRound(at(0), [at(1), at(2), at(1)])
    assert len(peers) == 2
    assert peers.take() == at(1)
    peers.add([at(1), at(3), at(0), at(3)])
    peers.put_first(at(1))
    assert [peers.take() for _ in range(len(peers))] == [at(1), at(2), at(3)]
    assert peers.postpone(at(2))
    assert not peers.postpone(at(2))
    assert [peers.take() for _ in range(len(peers))] == [at(2)]


def test_peers_cannot_make_a_round_endless() -> None:
    peers = JoinRound(at(0), [at(1)])
    for number in range(2 * PEERS_LIMIT):
        peers.put_first(at(2 + number % 4))
        peers.add([Endpoint("10.1.0.1", 1 + number)])
    assert len(peers) == 1 + 4 + PEERS_LIMIT // 2, "a peer that is put first again only moves"


def test_few_refusals_are_remembered() -> None:
    mine = contacts(1)
    for number in range(2 * NAMED_LIMIT):
        mine.on_refused(refusal(number, "no answer"))
    mine.on_refused(refusal(0, "other name"))
    assert len(mine.refused_by) == NAMED_LIMIT
    assert mine.refused_by[at(0)].detail == "other name"


def test_a_waiting_process_is_warned_ever_more_rarely() -> None:
    timer = JoinTimer(LAN, 5.0, rejoining=False)
    pauses, now = list[float](), 5.0
    for _ in range(9):
        pauses.append(timer.due - now)
        now = timer.due
        timer.on_warned(now)
    assert pauses == [LAN.join_warning * times for times in (1, 2, 4, 8, 16, 32, 64, 64, 64)]
    assert LONGEST == 64
    assert timer.elapsed(now) == sum(pauses)
    assert timer.ends == inf


def test_an_evicted_process_gives_up_after_the_time_that_is_set_for_it() -> None:
    timer = JoinTimer(Settings.lan(rejoin_timeout=7.0), 5.0, rejoining=True)
    assert timer.rejoining
    assert timer.due == timer.ends == 12.0


def test_only_the_last_clusters_that_have_ended_are_remembered() -> None:
    mine = contacts(1)
    ended = [ClusterId(number.to_bytes(16)) for number in range(NAMED_LIMIT + 1)]
    for cluster_id in ended:
        mine.on_answered(reply(JoinStatus.NOT_A_MEMBER, cluster_id), 0.0)
    mine.record_live_cluster(ended[0], 0.0)
    assert mine.cluster_until > 0


def test_a_cluster_try_postpone_founding_only_until_the_seeds_that_answered_for_it_have_ended() -> None:
    mine, ids = contacts(0, 1, 2), {number: id_of(number) for number in (1, 2, 3)}
    for number, node_id in ids.items():  # the third is no seed, like a process that only sends
        mine.on_answered(JoinReply(at(number), JoinStatus.SAFE_TO_JOIN, HERE, 1, (), node_id=node_id), 0.0)
    mine.on_answered(reply(JoinStatus.SAFE_TO_JOIN, ELSEWHERE, at(4)), -1.0)
    for ended in ((), (ids[1],)):
        mine.record_ended(ended)
        assert mine.cluster_until == CLUSTER_MEMORY
    mine.record_ended((ids[1], ids[2]))
    assert mine.cluster_until == CLUSTER_MEMORY - 1, "the other cluster lives on"
    mine.record_live_cluster(HERE, 1.0)
    mine.record_ended((ids[1], ids[2]))
    assert mine.cluster_until == CLUSTER_MEMORY + 1, "another member has spoken since"


def test_a_cluster_without_a_quorum_for_good_stays_so_when_its_members_end() -> None:
    mine = contacts(0, 1)
    mine.on_answered(JoinReply(at(1), JoinStatus.SAFE_TO_JOIN, HERE, 1, (), node_id=ME.node_id), 0.0)
    mine.on_answered(reply(JoinStatus.NOT_A_MEMBER, HERE), 0.0)
    mine.record_ended((ME.node_id,))
    mine.record_live_cluster(HERE, 1.0)
    assert mine.cluster_until == -inf


@pytest.mark.parametrize(
    ("own", "others", "hosts"),
    [
        ("127.0.0.1", ["127.0.0.2", "fd00::1", "fd00::2"], 2),
        ("fd00::1", ["fd00::2", "fd00::3", "127.0.0.2"], 3),
        ("a", ["b", "127.0.0.3", "fd00::3", "fd00::4"], 4),
    ],
)
def test_a_host_with_addresses_of_both_families_is_one_seed(own, others, hosts):
    mine = Contacts(Endpoint(own, 1), LAN, NO_TRUSTED_CLUSTERS)
    mine.on_discovered([Endpoint(host, 1) for host in (own, *others)])
    assert mine.seed_count == hosts


@pytest.mark.parametrize(
    "clear",
    [
        Contacts.record_own_address,
        lambda mine, seed: mine.on_seed_answered(seed, reply(JoinStatus.NOT_A_MEMBER, None, seed)),
    ],
    ids=["it is this process", "it has another address now"],
)
def test_a_twin_is_named_until_its_own_address_is_cleared(clear):
    mine = contacts(1, 2)
    mine.on_seed_answered(at(1), reply(JoinStatus.NOT_A_MEMBER, None, at(0)))
    clear(mine, at(2))
    assert f"this one and the one at {at(1)}" in str(mine.problems(ME))
    clear(mine, at(1))
    assert str(mine.problems(ME)) == ""


def test_all_obstacles_are_named_together_with_their_remedies():
    mine = contacts(0, 1, 2)
    mine.on_seed_answered(at(1), reply(JoinStatus.NOT_A_MEMBER, None, at(0)))
    assert not mine.on_probed(at(7), ELSEWHERE, is_wanted=False, as_seed=False)
    mine.on_answered(replace(reply(JoinStatus.NOT_A_MEMBER, None, at(2)), sender_remembers_cluster=True), 1.0)
    _, twin, prober, state_file, vote = str(mine.problems(replace(ME, votes=False))).split("; ")
    assert "give each an `advertise` address" in twin
    assert prober.startswith(f"{at(7)} probes")
    assert state_file.startswith(f"{at(2)} has a cluster in its state file")
    assert state_file.endswith("force a new cluster there")
    assert "does not vote" in vote


def test_there_are_no_seeds_before_the_first_lookup() -> None:
    mine = Contacts(at(0), LAN, NO_TRUSTED_CLUSTERS)
    assert not mine.expects(at(1))
    assert (mine.first_seed, mine.untrusted) == (None, None)


def test_a_seed_with_a_cluster_in_its_state_file_try_postpone_founding() -> None:
    mine = contacts(0, 1)
    mine.on_answered(replace(reply(JoinStatus.NOT_A_MEMBER, None), sender_remembers_cluster=True), 5.0)
    assert mine.cluster_until == 5.0 + CLUSTER_MEMORY * LAN.join_attempt_timeout
    assert mine.answers.rule_out_members
