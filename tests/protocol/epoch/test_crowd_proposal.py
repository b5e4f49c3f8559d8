"""A crowd enters a running cluster in one view, and the voters handle no alert for its joiners."""

from collections import Counter
from random import Random

import pytest

from rapid._member.runtime.journal import Journal
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint, Member, NodeId
from rapid.protocol.epoch.crowd import CROWD
from rapid.protocol.epoch.epoch import Epoch
from tests.protocol.epoch.test_convergecast import ALL_RINGS, ROOT, VIEW, Proband, down
from tests.virtual.availability.membership import form
from tests.virtual.availability.realism import deliver_in_pieces

JOINERS = [Member(Endpoint("joiner", port), NodeId.draw(Random(1000 + port))) for port in range(CROWD + 1)]


@pytest.mark.parametrize(("joiners", "alerts"), [(JOINERS, 0), (JOINERS[1:], CROWD)])
def test_a_member_gets_the_alerts_that_it_needs_for_its_vote(joiners, alerts):
    root, member, uninformed = probands = Proband(ROOT), Proband(), Proband()
    for one in probands:
        one.epoch = Epoch(one.context, VIEW, 0.0)
    root.epoch.admit(joiners, 1.0)
    (_, _, batch), *_ = root.run(1.1)
    assert len(batch.alerts) == alerts
    member.epoch.receive(batch, 1.1)
    assert member.epoch.agreement.proposal == Cut.of(joined=joiners)
    assert member.epoch.detector.expects(joiners[0].endpoint)
    assert member.epoch.detector.concerns_members
    uninformed.receive(1.1, proposals=batch.proposals)
    assert (uninformed.epoch.agreement.proposal is None) is bool(alerts)


def test_the_agent_of_each_voter_shows_the_same_alerts_as_the_collectors():
    (root, member), shown = (Proband(ROOT), Proband()), ([], [])
    for one, alerts in zip((root, member), shown, strict=True):
        (journal := Journal()).listeners.append(lambda _, alert, alerts=alerts: alerts.append(alert))
        one.epoch = Epoch(one.context, VIEW, 0.0, journal.alerted)
    root.epoch.admit(JOINERS, 1.0)
    (_, _, batch), *_ = root.run(1.1)
    for one in member, member, root:
        one.epoch.receive(batch, 1.1)
    assert Counter(shown[0]) == Counter(shown[1])
    assert sum(alert.rings.bit_count() for alert in shown[1]) == VIEW.k * len(JOINERS)


def test_the_reports_of_a_failure_travel_with_a_crowd():
    root, member = Proband(ROOT), Proband()
    root.receive(1.0, alerts=(report := down(root.others[5], ALL_RINGS),))
    root.epoch.admit(JOINERS, 1.0)
    (_, _, batch), *_ = root.run(1.4)
    member.epoch.receive(batch, 1.4)
    assert batch.alerts == (report,)
    assert member.epoch.agreement.proposal.size == len(JOINERS) + 1


def test_a_voter_follows_a_crowd_that_removes_a_member_of_which_it_has_no_report():
    root, member = Proband(ROOT), Proband()
    root.receive(1.0, alerts=(down(root.others[5], ALL_RINGS),))
    root.epoch.admit(JOINERS, 1.0)
    (_, _, batch), *_ = root.run(1.4)
    member.receive(1.4, proposals=batch.proposals)  # as from the coordinator of a classic round
    assert member.epoch.agreement.proposal == batch.proposals[0]


@pytest.mark.parametrize("size", [2, 5])
def test_few_voters_propose_no_piece_of_a_crowd(size):
    world, members = form(size, 0)
    deliver_in_pieces(world, 0.01)
    version, rounds = world.newest.version, world.stats()["classic_rounds"]
    world.start([world.add(f"joiner{number}:7400", seeds=members[:1]) for number in range(60)])
    world.expect_agreement(5.0)
    assert (world.newest.version, world.stats()["classic_rounds"]) == (version + 1, rounds)


def test_a_crowd_at_another_seed_than_the_collector_is_not_split_between_its_trees():
    world, _ = form(3, 0)
    seed = world.newest.voters[1]
    joiners = [world.add(f"joiner{number}:7400", seeds=[seed], votes=False) for number in range(100)]
    world.start(joiners[:40])
    world.run(0.05)  # the seed probes its first trees, and passes them on
    version = world.newest.version
    for joiner in joiners[40:]:
        world.start(joiner)
        world.run(0.01)
    world.expect_agreement(5.0)
    assert world.newest.version == version + 1
