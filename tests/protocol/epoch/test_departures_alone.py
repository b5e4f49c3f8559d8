"""A voter proposes the departure of other voters only when a majority of the staying ones lives."""

from dataclasses import replace
from math import inf
from random import Random

import pytest

from rapid.overlay.amendments import list_heirs
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import PROTOCOL_LEVEL, NodeId
from rapid.protocol.epoch.departures import Departures
from rapid.settings import Settings
from tests.protocol.fakes import named
from tests.protocol.situations import HERE

LAN = Settings.lan()
WORKER = 25
LEAVES = Removal(named(1).endpoint, named(1).node_id, left=True)
LEAVE = Cut.of([LEAVES])


def voter_of(voters):
    """Return the first of these voters, after a request to leave. One more member does not vote."""
    members = [*map(named, range(voters)), replace(named(WORKER), votes=False)]
    departures = Departures(Configuration.of(HERE, 7, members, LAN.k), named(0).endpoint, LAN)
    departures.on_requested()
    return departures


@pytest.mark.parametrize("cut", [LEAVE, Cut.of(updated=[replace(named(1), votes=False)])])
@pytest.mark.parametrize(("voters", "needed"), [(2, 0), (3, 1), (4, 1), (5, 2), (7, 3), (9, 4)])
def test_a_departure_waits_for_a_majority_of_the_staying_voters(cut, voters, needed):
    departures = voter_of(voters)
    for number in range(2, 2 + needed):
        assert not departures.permit(cut, 1.0)
        assert not departures.on_heard(named(1).endpoint), "the departing voter proves nothing"
        assert departures.on_heard(named(number).endpoint)
        departures.on_requested()
    assert departures.permit(cut, 1.0)
    assert departures.due == inf


@pytest.mark.parametrize(
    ("voters", "cut"),
    [
        (3, Cut.of([replace(LEAVES, left=False)])),
        (3, Cut.of([Removal(named(WORKER).endpoint, named(WORKER).node_id, left=True)])),
        (3, Cut.of([LEAVES], [named(30)])),
        (3, Cut.of([LEAVES], updated=[named(WORKER)])),
    ],
    ids=["a failure", "a non-voter leaves", "a voter joins", "a member is promoted"],
)
def test_what_does_not_wait(voters, cut):
    assert voter_of(voters).permit(cut, 1.0)


@pytest.mark.parametrize(
    "more", [{"joined": [replace(named(30), votes=False)]}, {"updated": [named(2, role="cache")]}]
)
def test_only_a_new_voter_stands_in_for_a_silent_one(more):
    assert not voter_of(3).permit(Cut.of([LEAVES], **more), 1.0)


def test_a_message_from_before_the_request_proves_nothing():
    departures = Departures(Configuration.of(HERE, 7, map(named, range(3)), LAN.k), named(0).endpoint, LAN)
    departures.on_heard(named(2).endpoint)
    assert not departures.permit(LEAVE, 1.0)
    assert departures.wake(departures.due) == [named(2).endpoint]


def test_silent_voters_are_probed_with_a_backoff_until_the_wait_ends():
    departures = voter_of(3)
    departures.permit(LEAVE, 1.0)
    departures.permit(LEAVE, 1.01)
    assert departures.due == 1.0
    for doublings in range(8):
        now = departures.due
        assert departures.wake(now) == [named(2).endpoint]
        pause = min(LAN.probe_timeout / 2 * 2**doublings, LAN.quorum_timeout)
        assert departures.due == pytest.approx(now + pause)
    assert departures.permit(None, now)
    assert departures.due == inf


def test_the_only_voter_leaves_at_once_and_a_voter_waits_for_its_only_successor():
    mine = Cut.of([Removal(named(0).endpoint, named(0).node_id, left=True)])
    assert voter_of(1).permit(mine, 1.0)
    departures = voter_of(2)
    assert not departures.permit(mine, 1.0)
    departures.on_heard(named(1).endpoint)
    assert departures.permit(mine, 1.0)


def test_the_request_of_another_voter_needs_new_answers():
    departures = voter_of(3)
    for is_repeated in (False, True):
        departures.on_heard(named(2).endpoint)
        departures.on_requested(named(1).endpoint)
        assert departures.permit(LEAVE, 1.0) is is_repeated


@pytest.mark.parametrize(("waited", "is_stale"), [(LAN.probe_timeout / 2, False), (0.31, True)])
def test_answers_expire_when_the_cut_changes_after_a_long_wait(waited, is_stale):
    departures, now = voter_of(5), 1.0 + waited
    departures.on_heard(named(2).endpoint)
    assert not departures.permit(LEAVE, 1.0)
    departures.wake(departures.due)
    cut = Cut.of([LEAVES, Removal(named(4).endpoint, named(4).node_id, left=False)])
    assert departures.permit(cut, now) is not is_stale
    if is_stale:
        assert len(departures.wake(now)) == 2
        assert departures.due == now + LAN.probe_timeout / 2
        departures.on_heard(named(2).endpoint)
    assert departures.permit(cut, 9.0)


def test_an_heir_is_probed_at_once_and_passed_over_until_it_answers():
    departures, heir = voter_of(1), named(WORKER).endpoint
    cut = Cut.of([Removal(named(0).endpoint, named(0).node_id, left=True)], updated=[named(WORKER)])
    assert not departures.permit(cut, 1.0)
    assert not departures.pass_over_heirs(1.0)
    assert departures.wake(1.0) == [heir]
    assert not departures.permit(cut, 1.1)
    assert not departures.pass_over_heirs(1.1)
    assert departures.pass_over_heirs(1.0 + LAN.probe_timeout / 2)
    assert not departures.pass_over_heirs(2.0)
    assert departures.silent_heirs == {heir}
    departures.permit(None, 2.0)
    assert departures.on_heard(heir)
    assert not departures.silent_heirs
    assert departures.permit(cut, 2.0)


def test_a_voter_that_is_only_updated_is_no_heir():
    mine = Configuration.of(HERE, 7, map(named, range(2)), LAN.k)
    assert not list_heirs(mine, Cut.of([LEAVES], updated=[named(0, role="cache")]))


def test_a_new_seat_counts_as_a_silent_voter():
    members = [
        replace(named(n), node_id=NodeId.draw(Random(n), PROTOCOL_LEVEL, durable=True)) for n in range(4)
    ]
    me, leaver, other, failed = members
    departures = Departures(Configuration.of(HERE, 7, members, LAN.k), me.endpoint, LAN)
    departures.on_requested(leaver.endpoint)
    cut = Cut.of([Removal(one.endpoint, one.node_id, left=one is leaver) for one in (leaver, failed)])
    assert not departures.permit(cut, 1.0)
    assert departures.wake(2.0) == [other.endpoint, failed.endpoint]
    departures.on_heard(other.endpoint)
    assert departures.permit(cut, 2.0)


@pytest.mark.parametrize(("leavers", "unheard"), [(1, 1), (2, 0)])
def test_among_many_voters_the_answers_of_nearly_all_subjects_are_enough(leavers, unheard):
    view = Configuration.of(HERE, 7, [*map(named, range(40))], LAN.k)
    departures = Departures(view, me := named(0).endpoint, LAN)
    departures.on_requested()
    subjects = [*dict.fromkeys(view.subjects(me))]
    gone = [subjects.pop(), *(one for one in view.voters if one not in (me, *view.subjects(me)))][:leavers]
    cut = Cut.of(Removal(one, view.member(one).node_id, left=True) for one in gone)
    assert not departures.permit(cut, 1.0)
    assert departures.wake(1.0) == subjects
    assert len(departures.wake(departures.due)) == 39 - leavers, "then it asks all"
    for subject in subjects[unheard:]:
        assert not departures.permit(cut, 1.0)
        departures.on_heard(subject)
    assert departures.permit(cut, 1.0)
