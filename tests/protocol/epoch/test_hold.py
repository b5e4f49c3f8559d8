"""Soon after the members have changed, a failure report delays joins and leaves for a bounded time."""

import pytest

from rapid.detection.alert import Alert, Status
from rapid.overlay.cut import Cut
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.epoch.hold import ASKED, HOLD
from rapid.protocol.messages import GossipBatch
from tests.protocol.epoch.test_epoch_alone import ALL, LAN, Alone
from tests.protocol.fakes import named
from tests.protocol.harness import at

JOINER = named(99)
JOIN = Cut.of((), [JOINER])
END = HOLD * LAN.probe_interval


def report_and_join(alone, now):
    alone.hears(now, alerts=(alone.down(3, 1), Alert(None, JOINER, Status.UP, ALL)))
    return alone


def follow(alone, cut, now):
    previous = alone.epoch
    alone.view = alone.context.configuration = alone.view.apply(cut)
    alone.epoch = Epoch(alone.context, alone.view, now)
    alone.epoch.follow(previous, cut, now)


def test_a_mass_failure_makes_the_first_voter_ask_about_few_subjects():
    alone = report_and_join(Alone.first_voter(), 1.0)
    alone.hears(1.0, alerts=tuple(alone.down(one, 1) for one in range(10) if at(one) != alone.context.me)[:5])
    alone.run(1.2)
    batches = [one.message for _, one in alone.sent if isinstance(one.message, GossipBatch)]
    assert len({batch.alerts[0].subject.endpoint for batch in batches if batch.collected}) == ASKED


def test_a_single_report_delays_a_join_until_the_hold_ends():
    alone = report_and_join(Alone(), 1.0)
    alone.run(0.99 + END)
    assert alone.epoch.agreement.proposal is None
    alone.run(1.0 + END + LAN.probe_timeout)
    assert alone.epoch.agreement.proposal == JOIN


def test_nothing_is_held_once_all_observers_could_have_reported():
    follow(alone := Alone(), Cut.of(updated=[alone.member(1)]), 7.0)
    assert report_and_join(alone, 8.0).epoch.agreement.proposal == JOIN


@pytest.mark.parametrize(("later", "is_held"), [(END, False), (LAN.quorum_timeout, True)])
def test_a_member_that_stays_reported_causes_one_hold_in_each_quorum_timeout(later, is_held):
    follow(alone := report_and_join(Alone(), 0.0), Cut.of((), [named(98)]), later)
    assert (report_and_join(alone, later).epoch.agreement.proposal is None) is is_held


def test_the_removal_of_a_failed_member_is_not_held():
    alone = report_and_join(Alone(), 1.0)
    alone.hears(1.0, alerts=(alone.down(4),))
    assert [gone.endpoint for gone in alone.epoch.agreement.proposal.removed] == [at(4)]


def test_a_voter_follows_another_whose_hold_has_ended():
    alone = report_and_join(Alone(), 1.0)
    alone.hears(1.1, proposals=(JOIN,))
    assert alone.epoch.agreement.proposal == JOIN


@pytest.mark.parametrize("is_first", [True, False])
def test_the_first_voter_asks_the_other_observers(is_first):
    alone = report_and_join(Alone.first_voter() if is_first else Alone(), 1.0)
    alone.run(1.2)
    asked = {
        one.to for _, one in alone.sent if isinstance(one.message, GossipBatch) and one.message.collected
    }
    reporter, *others = alone.view.observers(at(3))
    assert asked == (set(others) - {reporter, alone.context.me} if is_first else set())
