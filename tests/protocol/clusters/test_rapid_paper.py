"""The rules of the paper, one test each, named after the section that has the rule.

Suresh, Malkhi, Gopalan, Porto Carreiro, Lokhandwala: *Stable and Consistent Membership at Scale with Rapid*,
USENIX ATC 2018. Each docstring states the rule in our own words, and where this library departs from it.
Section 5, in which a few processes decide for a large cluster, is tested in test_voters.py.
"""

from collections.abc import Iterable, Sequence
from itertools import pairwise, product
from math import hypot
from random import Random

import pytest

from rapid.consensus.instance import Instance, Statement
from rapid.consensus.statements import FAST, Accept, Prepare, Promise, Vote
from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.detection.failure_detector import WindowedDetector
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, CutDigest
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.settings import Settings
from rapid.simulation import Flap, Link, World
from tests.support.node_ids import id_of

K, H, L = 10, 9, 3
A, B = CutDigest(b"a" * 16), CutDigest(b"b" * 16)


def member(number: int) -> Member:
    return Member(Endpoint("10.0.0.1", 7000 + number), id_of(number))


def configuration(size: int) -> Configuration:
    return Configuration.of(ClusterId(bytes(16)), 1, map(member, range(size)), K)


def alerts(view: Configuration, subject: Member, rings: Iterable[int]) -> list[Alert]:
    """What the subject's observers on these rings report: a member is down, a joiner is up."""
    if subject.endpoint in view:
        observers, status = view.observers(subject.endpoint), Status.DOWN
    else:
        observers, status = view.subjects(subject.endpoint), Status.UP
    return [Alert(observers[ring], subject, status, 1 << ring) for ring in rings]


def proposal(view: Configuration, *reports: Iterable[Alert]) -> Cut | None:
    """What a member proposes once it has received these alerts."""
    detector = CutDetector(view, H, L)
    for alert in (alert for group in reports for alert in group):
        assert detector.problem(alert) is None
        detector.add(alert)
    return detector.propose()


def changed(cut: Cut | None) -> set[Endpoint]:
    """The addresses that a cut removes or adds."""
    if cut is None:
        return set()
    return {removal.endpoint for removal in cut.removed} | {joiner.endpoint for joiner in cut.joined}


def receive(instance: Instance, statement: Statement) -> None:
    match statement:
        case Prepare():
            instance.add_prepare(statement)
        case Promise():
            instance.add_promise(statement)
        case Accept():
            instance.add_accept(statement)
        case Vote():
            instance.add_vote(statement)


def exchange(members: Sequence[Instance]) -> None:
    """Deliver every message to all of these members, until nobody has one to send."""
    while any(sender.pending_messages for sender in members):
        for sender in members:
            sent = sender.pending_messages[:]
            sender.pending_messages.clear()
            for statement in sent:
                for receiver in members:
                    receive(receiver, statement)


def propose(values: Sequence[CutDigest]) -> list[Instance]:
    """One member for each value, which it proposes; all know what the values stand for."""
    members = [Instance(len(values), index) for index in range(len(values))]
    for instance, value in zip(members, values, strict=True):
        instance.learn(A)
        instance.learn(B)
        instance.propose(value)
    return members


def cluster(
    size: int, settings: Settings | None = None, *, rejoin: bool = False
) -> tuple[World, list[Endpoint]]:
    """A simulated cluster in which all members are quiet."""
    world = World(1, settings, rejoin=rejoin)
    members = world.add_members(size)
    world.start()
    world.expect_agreement(within=30.0)
    world.run(5.0)
    return world, members


def view_of(world: World, endpoint: Endpoint) -> Configuration:
    view = world.view_of(endpoint)
    assert view is not None
    return view


def removed(world: World, members: Sequence[Endpoint]) -> set[Endpoint]:
    """The members that are missing from the first one's view."""
    return set(members).difference(view_of(world, members[0]).endpoints)


# -- section 3: what the service promises


def test_3_all_members_install_the_same_views_in_the_same_order() -> None:
    """Every member goes through the same sequence of configurations, whatever it learned first."""
    world, members = cluster(12)
    world.start(world.add_members(3))
    world.crash(members[5:7], silent=True)
    world.expect_agreement(within=30.0)
    by_version: dict[int, set[bytes]] = {}
    for process in world.live:
        versions = [seen.configuration.version for seen in process.views]
        assert all(later == earlier + 1 for earlier, later in pairwise(versions))
        for seen in process.views:
            by_version.setdefault(seen.configuration.version, set()).add(seen.configuration.digest)
    assert all(len(digests) == 1 for digests in by_version.values())


def test_3_a_process_that_joins_again_has_a_new_identifier() -> None:
    """An address may return; the identifier of a process that was a member never does."""
    world, members = cluster(5)
    before = view_of(world, members[0]).member(members[3])
    world.restart(members[3])
    world.expect_agreement(within=30.0)
    after = view_of(world, members[0]).member(members[3])
    assert before is not None
    assert after is not None
    assert after.node_id != before.node_id


# -- section 4.1: the monitoring overlay


def test_4_1_each_member_has_an_observer_and_a_subject_on_each_ring() -> None:
    """On each of K rings a member is observed by its successor and observes its predecessor."""
    view = configuration(30)
    for number, ring in enumerate(view.rings):
        order = list(ring.endpoints)
        for predecessor, successor in zip(order, order[1:] + order[:1], strict=True):
            assert view.observers(predecessor)[number] == successor
            assert view.subjects(successor)[number] == predecessor
    assert {len(view.observers(endpoint)) for endpoint in view.endpoints} == {K}


def test_4_1_the_overlay_follows_from_the_members_alone() -> None:
    """Members that hold one configuration compute the same edges, and need no messages for it."""
    members = [member(number) for number in range(30)]
    one = Configuration.of(ClusterId(bytes(16)), 1, members, K)
    other = Configuration.of(ClusterId(bytes(16)), 1, Random(1).sample(members, 30), K)
    assert all(one.observers(endpoint) == other.observers(endpoint) for endpoint in one.endpoints)


def test_4_1_the_overlay_is_an_expander() -> None:
    """With K = 10 the second eigenvalue of the 2K-regular graph stays below 0.45 of the first."""
    view, rng = configuration(100), Random(1)
    neighbours = {e: [*view.observers(e), *view.subjects(e)] for e in view.endpoints}
    vector, growth = {endpoint: rng.random() for endpoint in view.endpoints}, 0.0
    for _ in range(200):  # power iteration, without the part along the first eigenvector
        mean = sum(vector.values()) / len(vector)
        length = hypot(*(value - mean for value in vector.values()))
        vector = {endpoint: (value - mean) / length for endpoint, value in vector.items()}
        vector = {endpoint: sum(vector[other] for other in neighbours[endpoint]) for endpoint in vector}
        growth = hypot(*vector.values())
    assert 0.2 < growth / (2 * K) < 0.45


def test_4_1_a_joiner_is_reported_by_its_k_temporary_observers_only() -> None:
    """A process that is not a member yet has K temporary observers; their alerts let it in."""
    view, joiner = configuration(30), member(99)
    reports = alerts(view, joiner, range(K))
    assert changed(proposal(view, reports)) == {joiner.endpoint}
    detector = CutDetector(view, H, L)
    strangers = set(view.endpoints).difference(alert.observer for alert in reports if alert.observer)
    assert all(detector.problem(reports[0]._replace(observer=other)) for other in strangers)


def test_4_1_a_joiner_enters_with_a_view_change_of_the_whole_cluster() -> None:
    """The first configuration of a joiner is the one that all members install to let it in."""
    world, members = cluster(8)
    before = view_of(world, members[0])
    (joiner,) = world.add_members(1)
    world.start(joiner)
    world.expect_agreement(within=10.0)
    first = world.processes_of(joiner)[-1].views[0].configuration
    assert first.version == before.version + 1
    assert {view_of(world, endpoint).digest for endpoint in members} == {first.digest}


# -- section 4.2: multi-process cut detection


def test_4_2_an_alert_counts_only_from_the_observer_of_its_edge() -> None:
    """An alert is about one edge of the overlay, and only the observer of that edge may raise it."""
    view, subject = configuration(30), member(7)
    detector = CutDetector(view, H, L)
    (alert,) = alerts(view, subject, [0])
    assert detector.problem(alert) is None
    others = set(view.endpoints).difference(view.observers(subject.endpoint))
    assert all(detector.problem(alert._replace(observer=other)) for other in others)


def test_4_2_an_alert_ends_when_its_subject_answers_again() -> None:
    """In the paper an alert is irrevocable, so past faults add up. Here only concurrent ones do."""
    world, members = cluster(20)
    subject = members[9]
    observers = view_of(world, members[0]).observers(subject)
    lone = [observer for observer in observers if observers.count(observer) == 1][:L]
    for observer in lone:
        world.black_hole(observer, subject)
        world.run(8.0)
        world.heal()
        world.run(12.0)
    assert removed(world, members) == set()
    world.black_hole(lone, subject)
    world.run(12.0)
    assert removed(world, members) == {subject}


def test_4_2_a_subject_below_the_low_watermark_is_noise() -> None:
    """Fewer than L alerts neither remove a subject nor delay the removal of others."""
    view = configuration(50)
    noise = alerts(view, member(1), range(L - 1))
    assert proposal(view, noise) is None
    assert changed(proposal(view, noise, alerts(view, member(2), range(K)))) == {member(2).endpoint}


def test_4_2_a_subject_at_the_high_watermark_is_proposed() -> None:
    """With H alerts a subject is in stable report mode: it belongs to the next proposal."""
    view = configuration(50)
    assert proposal(view, alerts(view, member(1), range(H - 1))) is None
    assert changed(proposal(view, alerts(view, member(1), range(H)))) == {member(1).endpoint}


@pytest.mark.parametrize("count", range(L, H))
def test_4_2_no_proposal_while_a_subject_is_between_the_watermarks(count: int) -> None:
    """From L to H - 1 alerts a subject is in unstable report mode, and every proposal waits for it."""
    view = configuration(50)
    stable, unstable = alerts(view, member(1), range(K)), alerts(view, member(2), range(K))
    assert proposal(view, stable, unstable[:count]) is None
    assert changed(proposal(view, stable, unstable[:H])) == {member(1).endpoint, member(2).endpoint}


def test_4_2_failures_and_joins_are_proposed_as_one_cut() -> None:
    """A proposal holds all subjects in stable report mode, whether they fail or join."""
    view, subjects = configuration(50), [member(number) for number in (1, 2, 3, 98, 99)]
    reports = [alerts(view, subject, range(K)) for subject in subjects]
    cut = proposal(view, *reports)
    assert cut is not None
    assert {removal.endpoint for removal in cut.removed} == {subject.endpoint for subject in subjects[:3]}
    assert set(cut.joined) == set(subjects[3:])


def test_4_2_an_edge_between_two_unstable_processes_counts_as_reported() -> None:
    """Implicit alerts: a failed observer can report nobody, so its edges to other failed ones count."""
    view, subject = configuration(50), member(1)
    observer = view.member(view.observers(subject.endpoint)[H - 1])
    assert observer is not None
    reports = alerts(view, subject, range(H - 1))
    assert proposal(view, reports) is None
    cut = proposal(view, reports, alerts(view, observer, range(K)))
    assert changed(cut) == {subject.endpoint, observer.endpoint}


def test_4_2_observers_echo_the_alerts_about_a_subject_that_stays_unstable() -> None:
    """Reinforcement: after a timeout all observers of an unstable subject report it, so that none blocks."""
    settings = Settings.lan(reinforcement_timeout=10.0)
    world, members = cluster(30, settings)
    subject = members[9]
    observers = list(dict.fromkeys(view_of(world, members[0]).observers(subject)))
    world.black_hole(observers[: len(observers) // 2], subject)
    world.run(settings.reinforcement_timeout)
    assert removed(world, members) == set(), "it is between the watermarks"
    world.run(8.0)  # what still is unstable after a second timeout goes without any echo
    assert removed(world, members) == {subject}


def test_4_2_nearly_all_members_propose_the_same_cut() -> None:
    """Almost-everywhere agreement: whatever the order of the alerts, first proposals hardly ever differ."""
    view, failed = configuration(100), [member(number) for number in range(8)]
    reports = [alert for subject in failed for alert in alerts(view, subject, range(K))]
    whole, rng = {subject.endpoint for subject in failed}, Random(1)
    agreed = 0
    for _ in range(100):
        detector, cut = CutDetector(view, H, L), None
        for alert in rng.sample(reports, len(reports)):
            detector.add(alert)
            cut = cut or detector.propose()
        agreed += changed(cut) == whole
    assert agreed >= 95


# -- section 4.3: view changes


@pytest.mark.parametrize(("size", "quorum"), [(4, 4), (5, 4), (8, 7), (100, 76)])
def test_4_3_three_quarters_of_identical_votes_decide_without_a_leader(size: int, quorum: int) -> None:
    """The fast path: each member counts identical proposals, and decides once it has three quarters."""
    learner = Instance(size, 0)
    learner.propose(A)
    for index in range(1, quorum):
        assert learner.decided is None
        learner.add_vote(Vote(FAST, A, 1 << index))
    assert learner.decided == A


def test_4_3_votes_for_different_proposals_are_not_added_up() -> None:
    """Only identical proposals count together: two large minorities are not a quorum."""
    members = propose([A, A, A, A, B, B, B, B])
    exchange(members)
    assert {instance.decided for instance in members} == {None}


def test_4_3_votes_are_gossiped_as_one_bitmap_for_each_proposal() -> None:
    """Bitmaps that overlap are united, so a vote counts once however often it arrives."""
    learner = Instance(8, 0)
    for voters in (0b0000_1111, 0b0011_1100, 0b0011_1111):
        learner.add_vote(Vote(FAST, A, voters))
    assert learner.decided is None, "six of eight"
    learner.add_vote(Vote(FAST, A, 0b0110_0000))
    assert learner.decided == A


def test_4_3_a_classic_round_decides_where_the_fast_one_cannot() -> None:
    """The fallback is classic Paxos with a coordinator, for which a majority is enough."""
    members = propose([A, A, A, B, B])[:3]
    exchange(members)
    assert {instance.decided for instance in members} == {None}, "three of five are not three quarters"
    members[0].coordinate(2)
    exchange(members)
    assert {instance.decided for instance in members} == {A}


def test_4_3_a_coordinator_picks_the_value_that_may_have_been_decided() -> None:
    """Fast Paxos' rule: of the votes in a majority, the value that a fast quorum may have chosen wins."""
    members = propose([B, A, A, A, A])
    exchange(members[1:])
    assert members[4].decided == A
    rest = members[:3]
    rest[0].coordinate(2)
    exchange(rest)
    assert {instance.decided for instance in rest} == {A}, "though the coordinator proposed another one"


def test_4_3_a_member_that_takes_part_in_a_classic_round_casts_no_fast_vote_any_more() -> None:
    """A promise excludes votes in lower rounds, or the fast round could still decide something else."""
    members = [Instance(5, index) for index in range(5)]
    members[0].propose(B)
    members[0].coordinate(2)
    exchange(members)
    for instance in members[1:]:
        instance.propose(A)
        assert not any(isinstance(sent, Vote) and sent.rank == FAST for sent in instance.pending_messages)


def test_4_3_a_configuration_has_one_decision() -> None:
    """Whatever five members propose and in whichever group they first vote, all decide one proposed value."""
    for values, group in product(product([A, B], repeat=5), (3, 4, 5)):
        members = propose(values)
        exchange(members[:group])
        members[4].coordinate(2)
        exchange(members[5 - group :])
        members[0].coordinate(3)
        exchange(members)
        decided = {instance.decided for instance in members}
        assert len(decided) == 1
        assert decided <= set(values)


def test_4_3_a_minority_changes_nothing_and_has_to_join_again() -> None:
    """Without a majority no configuration follows; a minority is removed, and may join again."""
    world, members = cluster(7, rejoin=True)
    before, few = view_of(world, members[0]), members[5:]
    world.partition([members[:5], few])
    world.run(30.0)
    assert removed(world, members) == set(few)
    assert {view_of(world, endpoint).digest for endpoint in few} == {before.digest}
    world.heal()
    world.expect_agreement(within=60.0)
    after = view_of(world, members[0])
    assert all(after.member(endpoint) != before.member(endpoint) for endpoint in few)


# -- section 6: the implementation's failure detector


def test_6_an_edge_fails_when_four_of_the_last_ten_probes_failed() -> None:
    """The default detector looks at the last ten probes, so a subject may fail though it answers some."""
    detector = WindowedDetector()()
    outcomes = [False, True, True, False, True, False, True, True, True, True]
    for now, answered in enumerate(outcomes):
        detector.record(answered, now)
    assert not detector.faulty, "three of ten"
    detector.record(False, 10)
    assert not detector.faulty, "the first failure is out of the window"
    detector.record(False, 11)
    assert detector.faulty


# -- section 7: what the evaluation shows, in small


def test_7_a_bootstrap_shows_few_cluster_sizes() -> None:
    """Table 1: processes that start together enter in a few large view changes, not one by one."""
    world = World(1)
    world.add_members(60)
    world.start(over=2.0)
    world.expect_agreement(within=30.0)
    sizes = {seen.configuration.size for process in world.live for seen in process.views}
    assert max(sizes) == 60
    assert len(sizes) <= 8


def test_7_ten_crashes_are_one_view_change() -> None:
    """Figure 8: members that crash together are removed together."""
    world, members = cluster(60)
    before = view_of(world, members[0]).version
    world.crash(members[20:30], silent=True)
    world.expect_agreement(within=30.0)
    assert removed(world, members) == set(members[20:30])
    assert view_of(world, members[0]).version == before + 1


@pytest.mark.parametrize(
    ("link", "inbound"),
    [
        (Link(loss=1.0, flap=Flap(bad=20.0, good=20.0)), True),
        (Link(loss=0.8), True),
        (Link(loss=0.8), False),
    ],
    ids=["one-way flip-flop", "80 % of ingress", "80 % of egress"],
)
def test_7_only_the_members_with_faulty_links_are_removed(link: Link, inbound: bool) -> None:
    """Figures 9 and 10: one-way faults that come and go, or that lose most messages, evict nobody else."""
    world, members = cluster(50)
    faulty = members[20:22]
    if inbound:
        world.link(None, faulty, link)
    else:
        world.link(faulty, None, link)
    assert world.run_until(lambda: removed(world, members) >= set(faulty), timeout=90.0)
    world.run(30.0)
    assert removed(world, members) == set(faulty)


def test_7_a_black_hole_between_two_members_changes_nothing() -> None:
    """The transaction platform: one pair that loses all its messages is no reason for a view change."""
    world, members = cluster(20)
    before, subject = view_of(world, members[0]), members[7]
    world.black_hole(before.observers(subject)[0], subject)
    world.run(60.0)
    assert {view_of(world, endpoint).digest for endpoint in members} == {before.digest}


# -- section 8: which failures are always detected


def test_8_a_quarter_of_the_members_may_fail_at_once() -> None:
    """With K = 10 and L = 3 the overlay detects the failure of a quarter, though it takes observers along."""
    settings = Settings.lan(reinforcement_timeout=60.0, report_lifetime=180.0)
    world, members = cluster(60, settings)
    world.crash(members[1:16], silent=True)
    assert world.expect_agreement(within=30.0) < 15.0
    assert removed(world, members) == set(members[1:16])
