"""How long an embargo lasts, and how members pass it on."""

from math import inf

import pytest

from rapid.protocol.clearance.embargo import SERIALS_AHEAD, Embargo, embargo_time
from rapid.protocol.messages import EmbargoNotice
from rapid.protocol.outbox import Outbox
from rapid.protocol.outputs import Outranked
from rapid.settings import Settings
from tests.protocol.harness import at
from tests.protocol.situations import ELSEWHERE, FORMER

H = embargo_time(Settings())


def new_embargo():
    outbox = Outbox()
    return Embargo(Settings(), outbox), outbox


def events(outbox):
    return [output.event for output in outbox.drain()]


@pytest.mark.parametrize(("lease", "seconds"), [(2.0, 4.4), (10.0, 13.2), (0.5, 4.18)])
def test_an_embargo_outlasts_the_search_and_a_lease(lease, seconds):
    assert embargo_time(Settings(lease=lease)) == pytest.approx(seconds)


def test_an_embargo_covers_two_probe_intervals():
    assert embargo_time(Settings(probe_interval=2.0)) == pytest.approx(8.8)


def test_a_cluster_is_recent_until_its_first_embargo_ends():
    embargo, outbox = new_embargo()
    assert (embargo.until, embargo.due, embargo.recent, embargo.notice(0.0)) == (-inf, inf, False, None)
    embargo.reset(10.0, recent=True)
    assert embargo.notice(11.0) == EmbargoNotice(1, pytest.approx(H - 1))
    embargo.wake(10.0 + H - 0.01)
    assert (embargo.until, embargo.due, embargo.recent) == (10.0 + H, 10.0 + H, True)
    embargo.wake(embargo.due)
    assert (embargo.due, embargo.recent, embargo.notice(10.0 + H)) == (inf, False, None)
    assert not events(outbox)


def test_a_joiner_shares_the_rest_of_the_embargo():
    embargo, _ = new_embargo()
    embargo.reset(10.0, recent=True, notice=EmbargoNotice(1, 0.5))
    assert embargo.until == 10.5
    embargo.reset(20.0, recent=True, notice=EmbargoNotice(1, 0.0))
    embargo.wake(20.0)
    assert not embargo.recent
    embargo.reset(30.0, notice=EmbargoNotice(4, 1.0))
    assert (embargo.until, embargo.recent) == (31.0, False)


def test_each_rival_is_announced_once_and_so_is_the_end():
    embargo, outbox = new_embargo()
    embargo.reset(0.0, recent=True)
    embargo.restart(1.0, ELSEWHERE, at(1))
    embargo.restart(2.0, ELSEWHERE, at(2))
    embargo.restart(3.0)
    assert embargo.notice(3.0) == EmbargoNotice(4, pytest.approx(H), ELSEWHERE, at(2))
    embargo.restart(4.0, FORMER, at(3))
    embargo.wake(4.0 + H)
    assert events(outbox) == [
        Outranked(ELSEWHERE, at(1), True),
        Outranked(FORMER, at(3), True),
        Outranked(None),
    ]
    assert outbox.stats["outranked"] == 2
    embargo.restart(20.0)
    assert embargo.notice(20.0)[2:4] == (None, None)


def test_entering_another_cluster_ends_the_embargo():
    embargo, outbox = new_embargo()
    embargo.restart(1.0, ELSEWHERE, at(1))
    embargo.reset(2.0)
    assert (embargo.until, embargo.due, embargo.notice(2.0)) == (-inf, inf, None)
    assert events(outbox)[-1] == Outranked(None)
    assert embargo.adopt(EmbargoNotice(1, 1.0), 2.0)


def test_only_a_newer_notice_counts_and_for_one_embargo_at_most():
    embargo, _ = new_embargo()
    assert embargo.adopt(EmbargoNotice(5, 1e9), 0.0)
    assert embargo.until == H
    assert not embargo.adopt(EmbargoNotice(5, H), 1.0), "an echo would prolong the embargo for ever"
    assert not embargo.adopt(EmbargoNotice(6 + SERIALS_AHEAD, H), 1.0)
    assert embargo.adopt(EmbargoNotice(5 + SERIALS_AHEAD, 0.1), 1.0)
    assert embargo.until == H


def test_a_member_that_joined_after_an_embargo_can_begin_the_next_one():
    (old, _), (new, _) = new_embargo(), new_embargo()
    old.restart(0.0)
    old.wake(H)
    assert not new.adopt(old.notice(H), H)
    assert new.until == -inf
    new.restart(10.0)
    assert old.adopt(new.notice(10.0), 10.0)


def test_only_an_embargo_that_no_rival_has_prolonged_is_the_first():
    embargo, _ = new_embargo()
    embargo.reset(10.0, recent=True)
    assert embargo.is_first
    embargo.lift()
    assert (embargo.is_first, embargo.recent, embargo.until, embargo.due) == (False, False, -inf, inf)
    embargo.reset(10.0, recent=True)
    embargo.restart(11.0)
    assert not embargo.is_first
