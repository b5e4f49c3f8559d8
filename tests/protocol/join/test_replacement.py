"""One survivor of an ended cluster: when it votes, when it founds the next one, and what it says."""

from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Member, NodeId
from rapid.protocol.join.obstacles import explain_gathering
from rapid.protocol.join.phases import ATTEMPT_LIMIT
from rapid.protocol.join.replacement import Replacement
from rapid.protocol.messages import PROTOCOL_VERSION, JoinCause, JoinReply, JoinRequest, JoinStatus, ProbeAck
from rapid.settings import Settings
from tests.protocol.builders import new_context
from tests.protocol.harness import at
from tests.protocol.situations import ELSEWHERE, HERE

LAN = Settings.lan()
ROUND = LAN.join_attempt_timeout
OUTSIDE, GRANTED = JoinStatus.NOT_A_MEMBER, JoinStatus.GRANTED


class Survivor:
    """One of the seeds 0, 1, 2 and so on, which were all members."""

    def __init__(self, me, seeds=3, expected=2, **options):
        self.context = new_context(at(me), LAN, Random(1), {}, bootstrap_expect=expected, **options)
        self.context.set_seeds([at(number) for number in range(seeds)])
        self.replacement, self.now, self.asked = Replacement(self.context), 0.0, {}
        self.install(seeds)

    def install(self, size):
        members = [Member(at(n), NodeId.draw(Random(n))) for n in range(size)]
        self.context.install(view := Configuration.of(HERE, 7, members, LAN.k))
        self.replacement.on_installed(view)
        self.probes = {send.to: send.message for send in self.context.outbox.drain()}

    def founds(self, after=0.0):
        self.now = self.context.now = self.now + after
        founds = self.replacement.advance(self.now).founds
        self.asked |= {send.to: send.message for send in self.context.outbox.drain()}
        return founds

    def hears(self, number, status=OUTSIDE, cluster_id=None, **fields):
        reply = JoinReply(at(number), status, cluster_id, 0, attempt=self.asked[at(number)].attempt, **fields)
        assert self.replacement.on_replied(reply, self.now)
        assert not self.replacement.on_replied(reply, self.now), "an answer counts once"

    def votes_for(self, number, **fields):
        fields = {"sender_is_candidate": True, "to_seed": True} | fields
        request = JoinRequest(at(number), NodeId.draw(Random(9)), PROTOCOL_VERSION, 10, 9, 3, **fields)
        return self.replacement.vote(request, self.now) is GRANTED

    def is_candidate_beside(self, number):
        assert not self.founds()
        self.hears(number)
        assert not self.founds()
        return self.asked[at(number)].sender_is_candidate


def test_it_asks_the_other_seeds_and_founds_with_the_vote_of_one():
    me = Survivor(1)
    assert me.is_candidate_beside(2)
    assert set(me.asked) == {at(0), at(2)}
    request = me.asked[at(2)]
    assert (request.protocol, request.k, request.h, request.l) == (PROTOCOL_VERSION, LAN.k, LAN.h, LAN.l)
    assert (request.to_seed, request.sender_abstains) == (True, False)
    me.hears(2, GRANTED)
    assert me.founds()
    assert not me.founds(after=ROUND), "the vote was for that round"


def test_it_votes_only_for_one_lower_candidate_and_then_founds_nothing():
    me = Survivor(2, seeds=5)
    me.founds()
    assert not any((me.votes_for(2), me.votes_for(3), me.votes_for(1, sender_is_candidate=False)))
    assert [me.votes_for(number) for number in (1, 0, 1)] == [True, False, True]


def test_its_vote_takes_back_its_own_election():
    me = Survivor(1)
    assert me.is_candidate_beside(2)
    me.hears(2, GRANTED)
    assert me.votes_for(0)
    assert not me.founds()


@pytest.mark.parametrize("abstains", [False, True])
def test_a_lower_seed_goes_first_unless_it_abstains(abstains):
    me = Survivor(1)
    me.votes_for(0, sender_is_candidate=False, sender_abstains=abstains)
    assert me.is_candidate_beside(2) is abstains


def test_a_process_without_a_vote_abstains():
    me = Survivor(0, votes=False)
    assert not me.is_candidate_beside(2)
    assert me.asked[at(2)].sender_abstains


def test_a_living_cluster_at_one_seed_stops_the_election():
    me = Survivor(0)
    me.founds()
    me.hears(1, JoinStatus.SAFE_TO_JOIN, ELSEWHERE)
    assert not me.is_candidate_beside(2)
    assert me.replacement.obstacle == ""


@pytest.mark.parametrize(
    ("me", "seeds", "expected", "needed"),
    [(0, 3, 2, 2), (0, 4, 3, 2), (1, 4, 3, 3), (1, 5, 5, 3), (1, 7, 2, 4)],
)
def test_a_founder_waits_until_the_other_seeds_are_too_few_to_found(me, seeds, expected, needed):
    contacts = Survivor(me, seeds, expected).replacement.follow_seeds().contacts
    assert contacts.count_needed_seeds(expected) == needed


@pytest.mark.parametrize(
    ("answer", "stands_in"),
    [({}, True), ({"cluster_name": "other"}, True), ({"cause": JoinCause.HESITATION}, False), (None, False)],
)
def test_a_later_seed_stands_in_once_every_seed_has_ruled_out_a_cluster(answer, stands_in):
    me = Survivor(1, expected=1)
    me.founds()
    me.replacement.on_refused(at(0))
    assert not me.founds()
    if answer is not None:
        me.hears(2, **answer)
    assert me.founds() is stands_in
    me.founds(after=ROUND)
    assert not me.founds(), "the next round needs new answers"


def test_a_process_that_is_no_seed_asks_nobody():
    me = Survivor(7)
    assert (me.founds(), me.asked, me.replacement.obstacle) == (False, {}, "")


@pytest.mark.parametrize(
    ("seeds", "expected", "answering", "text"),
    [
        (
            3,
            1,
            [],
            f"if none is running, only the first seed, {at(0)}, may found a cluster: start it, or,",
        ),
        (4, 1, [0], f"the first seed, {at(0)}, has founded none, which it does only if it votes"),
        (4, 1, [0], "their own addresses included, or bootstrap_expect=3"),
        (4, 2, [2], f"({at(2)}) are in no working cluster; a majority of the seeds must elect a founder"),
        (7, 2, [2], f"but too few answer: start {at(0)}, {at(3)}, {at(4)} and 2 more"),
        (
            3,
            3,
            [2],
            f"3 processes must elect a founder (bootstrap_expect), but only 2 take part: start {at(0)},",
        ),
        (3, 4, [0, 2], "but only 3 take part: start more processes, or lower bootstrap_expect"),
        (3, 2, [0], f"they have elected no founder: start {at(2)}, or restart all processes"),
        (3, 3, [0, 2], "they have elected no founder: restart all processes with the same release, seeds"),
    ],
)
def test_it_says_why_nobody_founds(seeds, expected, answering, text):
    me = Survivor(1, seeds, expected)
    me.founds()
    for number in answering:
        me.hears(number)
    me.founds(after=ROUND)
    assert text in me.replacement.obstacle


def omitting(me, **options):
    survivor = Survivor(me, **options)
    survivor.context.set_seeds([at(number) for number in range(3) if number != me])
    survivor.install(3)
    return survivor


def test_only_an_electing_voter_that_omits_itself_asks_how_the_seeds_found():
    assert set(omitting(1).probes) == {at(0), at(2)}
    assert not any(one.probes for one in (Survivor(1), omitting(1, expected=1), omitting(1, votes=False)))


@pytest.mark.parametrize("elects", [False, True])
@pytest.mark.parametrize("first", ["is silent", "survives", "refuses", "has asked"])
def test_a_survivor_that_omits_itself_leaves_the_founding_to_a_seedless_one(elects, first):
    me = omitting(1)
    ack = ProbeAck(
        at(0), NodeId.draw(Random(0)), me.probes[at(0)].sequence, HERE, 7, 0, sender_elects_founder=elects
    )
    me.context.gathering.on_ack(ack)
    me.votes_for(2, sender_is_candidate=False)
    me.founds()
    if first == "refuses":
        me.replacement.on_refused(at(0))
    elif first == "survives":
        me.votes_for(0, sender_is_candidate=False, to_seed=False, sender_abstains=True)
        me.hears(0, OUTSIDE, HERE)
    elif first == "has asked":
        me.votes_for(0, sender_is_candidate=False, sender_abstains=True)
    me.founds(after=ROUND)
    waits = not elects and first in ("is silent", "survives")
    assert me.is_candidate_beside(2) is not waits
    assert me.asked[at(2)].sender_abstains is waits
    assert (f"alone: start {at(0)}, or" in me.replacement.obstacle) is (waits and first == "is silent")
    assert me.votes_for(2) is waits


@pytest.mark.parametrize("options", [{"expected": 1}, {"witness_wait": 20.0}, {"votes": False}], ids=str)
def test_a_survivor_that_never_asks_for_votes_gives_its_own_to_a_higher_seed(options):
    assert Survivor(1, **options).votes_for(2)


@pytest.mark.parametrize("votes", [False, True])
def test_the_first_survivor_founds_without_asking_if_it_votes(votes):
    me = Survivor(0, votes=votes)
    assert me.replacement.advance(0.0, is_first_survivor=True).founds is votes
    assert bool(me.context.outbox.drain()) is not votes


def test_any_other_first_seed_asks_before_it_founds():
    assert not Survivor(0, expected=1).founds()


def test_a_wait_for_seeds_names_their_number_and_the_missing_ones():
    assert "3 of its seeds" in explain_gathering(3, [at(1)]).text
    assert f"reconnect {at(1)}, or" in explain_gathering(3, [at(1)]).text
    assert "2 of its seeds" in explain_gathering(1, []).text, "the founder alone is not enough"
    assert "reconnect them, or" in explain_gathering(1, []).text


@pytest.mark.parametrize("expected", [2, 3])
def test_only_a_candidate_asks_those_who_are_no_seeds_and_once_in_a_round(expected):
    me = Survivor(1, expected=expected)
    me.votes_for(7, sender_is_candidate=False)
    me.founds()
    assert (at(7) in me.asked) is (expected == 2)
    assert all(request.attempt <= ATTEMPT_LIMIT for request in me.asked.values())
    me.asked.clear()
    assert (me.founds(), me.asked) == (False, {})


def test_a_survivor_recognises_itself_and_others_at_further_addresses():
    me = Survivor(1, expected=1)
    me.founds()
    me.hears(0, node_id=me.context.node_id)
    me.replacement.on_replied(JoinReply(at(7), OUTSIDE, None, 0, attempt=me.asked[at(2)].attempt), 0.0)
    assert me.founds()
