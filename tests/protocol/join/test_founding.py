"""The facts that a new process collects, and the rule that follows from them."""

from dataclasses import replace
from random import Random

import pytest

from rapid.overlay.member import NodeId
from rapid.protocol.founding_rules import Rule
from rapid.protocol.join.bootstrap_election import BootstrapElection
from rapid.protocol.join.contacts import NO_TRUSTED_CLUSTERS, Contacts
from rapid.protocol.join.founding import Founding
from rapid.protocol.join.phases import Asked
from rapid.protocol.join.seed_answers import Answer
from rapid.protocol.messages import PROTOCOL_VERSION, JoinReply, JoinRequest, JoinStatus
from tests.protocol.builders import new_context
from tests.protocol.harness import at
from tests.protocol.joiner_harness import HERE, LAN, JoinerHarness, saying
from tests.support.node_ids import id_of

SILENT, CLOSED, OUTSIDE = Answer.SILENT, Answer.CLOSED, Answer.OUTSIDE


def create(answers, expected=2, **options):
    """Return process 1, whose seeds have given these answers."""
    contacts = Contacts(at(1), LAN, NO_TRUSTED_CLUSTERS)
    contacts.on_discovered([at(seed) for seed in answers])
    for seed, answer in answers.items():
        contacts.answers.record(at(seed), answer)
    context, election = new_context(at(1), LAN, Random(1), {}), BootstrapElection(at(1), expected, LAN)
    return Founding(context, contacts, election, is_eligible=True, **options)


@pytest.mark.parametrize("answer", [None, SILENT, CLOSED, OUTSIDE])
def test_a_process_that_omits_itself_needs_word_of_each_seed(answer):
    me = create({0: answer, 2: OUTSIDE})
    me.vote(JoinRequest(at(2), NodeId.draw(Random(2)), PROTOCOL_VERSION, 10, 9, 3, to_seed=True), 0.0)
    assert me.decide(0.0) is (Rule.UNLISTED if answer in (None, SILENT) else Rule.VOTE)


def test_a_stand_in_needs_the_proof_of_an_end():
    me = create({0: CLOSED, 1: None, 2: OUTSIDE}, expected=1)
    assert me.decide(0.0) is Rule.FOLLOW
    me.contacts.on_answered(JoinReply(at(2), JoinStatus.NOT_A_MEMBER, HERE, 0), 0.0)
    assert me.decide(0.0) is Rule.STAND_IN


def test_news_of_a_cluster_is_the_only_reason_until_it_expires():
    me = create({0: SILENT, 1: None, 2: SILENT})
    me.contacts.record_live_cluster(HERE, 0.0)
    assert (me.decide(0.0), me.explain(0.0)) == (Rule.HEARD, None)
    assert me.decide(me.contacts.cluster_until) is Rule.VOTE
    assert "too few answer" in me.explain(me.contacts.cluster_until).text


@pytest.mark.parametrize(("rest", "rule"), [(CLOSED, Rule.ELECT), (SILENT, Rule.VOTE)])
def test_half_of_the_seeds_elect_the_lowest_if_the_rest_refuse(rest, rule):
    me = create({1: None, 2: OUTSIDE, 3: rest, 4: rest})
    me.count(JoinReply(at(2), JoinStatus.GRANTED, None, 0), Asked(at(2), 1.0), 0.0)
    assert me.decide(0.0) is rule


@pytest.mark.parametrize("answer", [SILENT, CLOSED])
def test_an_election_is_advised_only_where_it_would_succeed(answer):
    advice = str(create({0: OUTSIDE, 2: answer}, expected=1).explain(0.0))
    assert ("bootstrap_expect=2" in advice) is (answer is CLOSED)


def test_no_seed_is_blamed_without_a_cause():
    assert create({0: Answer.MEMBER, 1: None}).explain(0.0) is None
    assert create({1: None, 2: SILENT}, expected=1).explain(0.0) is None
    assert create({1: None}).explain(0.0).text.startswith("2 processes must elect")


def asking(number):
    return JoinRequest(at(number), NodeId.draw(Random(number)), PROTOCOL_VERSION, 10, 9, 3, to_seed=True)


def test_a_seed_lists_this_process_under_any_of_its_addresses():
    joiner = JoinerHarness(at(1), founds=True, expected=2)
    joiner.seeds[at(1)] = saying(JoinStatus.NOT_A_MEMBER, at(7))
    joiner.joining.on_requested(asking(7), 0.0)
    joiner.run(2.0)
    assert joiner.joining.founding.contacts.is_listed_by(at(1))
    assert {(to, request.to_seed) for _, to, request in joiner.sent} == {(at(1), True), (at(7), False)}


@pytest.mark.parametrize(("founds", "expected"), [(True, 1), (True, 2), (False, 2)])
def test_only_an_elector_tells_of_an_end_and_only_those_who_ask_no_survivor(founds, expected):
    attempt = JoinerHarness(at(0), at(1), founds=founds, expected=expected).joining
    (contacts := attempt.founding.contacts).record_live_cluster(HERE, 0.0)
    contacts.ended, now = HERE, contacts.cluster_until
    request = JoinRequest(at(1), id_of(0), 1, 10, 9, 3)
    assert attempt.describe_clusters(request, now) == (False, None)
    for other in replace(request, sender=at(7)), replace(request, sender_waits=True):
        assert attempt.describe_clusters(other, now) == (False, HERE if founds and expected > 1 else None)


def test_the_outcome_names_the_rule():
    attempt = JoinerHarness(at(0), at(1), founds=True, expected=2).joining
    attempt.wake(0.0)
    assert (
        attempt.on_replied(JoinReply(at(1), JoinStatus.GRANTED, None, 0, attempt=1), 0.0).rule is Rule.ELECT
    )


def test_a_process_that_cannot_found_gives_up_among_foreign_seeds():
    attempt = JoinerHarness(at(1), at(0), founds=True).joining
    (answers := attempt.founding.contacts.answers).record(at(1), OUTSIDE)
    attempt.wake(0.0)
    assert not answers.rule_out_members, "the earlier answer is outdated"
    reply = JoinReply(at(1), JoinStatus.INCOMPATIBLE, None, 0, attempt=1, cluster_name="other")
    assert "'other'" in attempt.foreign(reply, 0.0).reason.text
    assert answers.get(at(1)) is Answer.FOREIGN


def test_the_advised_majority_includes_a_process_that_omits_itself():
    assert "bootstrap_expect=3 " in create(dict.fromkeys((0, 2, 3), OUTSIDE), expected=1).explain(0.0).text
