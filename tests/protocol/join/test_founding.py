"""The facts that a new process collects, and the rule that follows from them."""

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
from tests.protocol.joiner_harness import HERE, LAN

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
    me.contacts.lives(HERE, 0.0)
    assert (me.decide(0.0), me.explain(0.0)) == (Rule.HEARD, "")
    assert me.decide(me.contacts.cluster_until) is Rule.VOTE
    assert "too few answer" in me.explain(me.contacts.cluster_until)


def test_an_older_seed_that_answers_is_no_obstacle():
    assert create({0: SILENT, 1: None, 2: OUTSIDE}, older=[at(2)]).decide(0.0) is Rule.VOTE


@pytest.mark.parametrize(("rest", "rule"), [(CLOSED, Rule.ELECT), (SILENT, Rule.VOTE)])
def test_half_of_the_seeds_elect_the_lowest_if_the_rest_refuse(rest, rule):
    me = create({1: None, 2: OUTSIDE, 3: rest, 4: rest})
    me.count(JoinReply(at(2), JoinStatus.GRANTED, None, 0), Asked(at(2), 1.0), 0.0)
    assert me.decide(0.0) is rule
