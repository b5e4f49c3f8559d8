"""A member's own reports, and when it withdraws them."""

import pytest

from rapid.detection.alert import REVISION_LIMIT, Alert, AlertReason, Status
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.epoch.own_reports import OwnReports
from tests.support.node_ids import id_of

ME = Endpoint("10.0.0.1", 7000)
OTHER = Member(Endpoint("10.0.0.2", 7000), id_of(0))
JOINER = Member(Endpoint("10.0.0.3", 7000), id_of("j"), {"role": "cache"})


def down(own: OwnReports, rings: int, now: float) -> tuple[int, int] | None:
    alert = own.make(OTHER, Status.DOWN, rings, AlertReason.SILENT, now)
    return None if alert is None else (alert.rings, alert.revision)


def test_a_member_reports_each_ring_once() -> None:
    own = OwnReports(ME)
    assert down(own, 0b11, 0.0) == (0b11, 0)
    assert down(own, 0b11, 1.0) is None
    assert down(own, 0b111, 2.0) == (0b100, 0)
    assert not own.knows(JOINER, Status.UP)
    up = own.make(JOINER, Status.UP, 0b1, AlertReason.UNSTATED, 0.0)
    assert up == Alert(ME, JOINER, Status.UP, 0b1)
    assert up.subject.metadata == {"role": "cache"}
    assert own.make(JOINER, Status.UP, 0b1, AlertReason.UNSTATED, 1.0) is None
    assert own.knows(JOINER, Status.UP)
    assert not own.knows(JOINER, Status.UPDATED)
    assert len(own) == 2


def test_an_update_is_known_by_its_contents() -> None:
    own = OwnReports(ME)
    own.make(JOINER, Status.UPDATED, 0b1, AlertReason.UNSTATED, 0.0)
    assert own.knows(JOINER, Status.UPDATED)
    assert not own.knows(Member(JOINER.endpoint, JOINER.node_id, {"role": "worker"}), Status.UPDATED)


def test_only_the_report_of_a_joiner_has_its_metadata() -> None:
    own = OwnReports(ME)
    alert = own.make(JOINER, Status.DOWN, 0b1, AlertReason.SILENT, 0.0)
    assert alert is not None
    assert alert == Alert(ME, Member(JOINER.endpoint, JOINER.node_id), Status.DOWN, 0b1, AlertReason.SILENT)
    assert not alert.subject.metadata
    voter = own.make(Member(OTHER.endpoint, OTHER.node_id, votes=False), Status.DOWN, 0b1, alert.reason, 0.0)
    assert voter is not None
    assert voter.subject.votes, "nor whether it votes"


def test_an_objection_is_superseded_by_a_later_report() -> None:
    own = OwnReports(ME)
    assert own.withdraw(OTHER, objected=0b11) == Alert(ME, OTHER, Status.WITHDRAWN, 0b11, revision=1)
    assert own.standing(OTHER.endpoint) is None
    assert down(own, 0b11, 1.0) == (0b11, 2)


def test_a_restarted_member_continues_the_revisions_of_its_predecessor() -> None:
    own = OwnReports(ME)
    own.adopt(Alert(ME, OTHER, Status.WITHDRAWN, 0b11, revision=3), 0b11)
    assert down(own, 0b11, 0.0) == (0b11, 4)
    own = OwnReports(ME)
    own.adopt(Alert(ME, OTHER, Status.DOWN, 0b11, revision=2), 0b11)
    assert own.withdraw(OTHER) == Alert(ME, OTHER, Status.WITHDRAWN, 0b11, revision=3)


def test_a_withdrawn_report_can_be_made_again_with_a_higher_revision() -> None:
    own = OwnReports(ME)
    down(own, 0b11, 0.0)
    back = own.withdraw(OTHER)
    assert back == Alert(ME, OTHER, Status.WITHDRAWN, 0b11, AlertReason.UNSTATED, 1)
    assert own.rings_down == 0
    assert own.standing(OTHER.endpoint) is None
    assert down(own, 0b11, 200.0) == (0b11, 2)
    assert own.withdraw(OTHER).revision == 3
    assert down(own, 0b01, 300.0) == (0b01, 4)
    assert down(own, 0b10, 300.0) == (0b10, 4)
    assert own.withdraw(OTHER).rings == 0b11


def test_rings_reported_down_include_leavers_and_not_joiners() -> None:
    own = OwnReports(ME)
    own.make(JOINER, Status.UP, 0b111, AlertReason.UNSTATED, 0.0)
    assert own.rings_down == 0
    own.make(OTHER, Status.LEAVING, 0b1, AlertReason.UNSTATED, 0.0)
    assert own.rings_down == 1
    assert own.standing(OTHER.endpoint) is None, "who leaves has said so itself"


def test_the_next_epoch_repeats_reports_and_objections_with_their_age() -> None:
    before, own = OwnReports(ME), OwnReports(ME)
    third = Member(Endpoint("10.0.0.4", 7000), id_of("t"))
    down(before, 0b10, 5.0)
    before.withdraw(JOINER, objected=0b100)
    before.adopt(Alert(ME, third, Status.DOWN, 0b1000), 0b1000)
    reports = own.inherit(before)
    assert [(one.subject, one.rings, one.objected, one.reason) for one in reports] == [
        (OTHER, 0b10, 0, AlertReason.SILENT),
        (JOINER, 0, 0b100, AlertReason.UNSTATED),
        (third, 0b1000, 0, AlertReason.UNSTATED),
    ]
    down(own, 0b10, 9.0)
    own.backdate(reports[0])
    assert own.standing(OTHER.endpoint).at == 5.0
    assert own.withdraw(OTHER).rings == 0b10


def test_a_join_that_lost_to_a_routine_view_is_repeated_and_an_update_is_not() -> None:
    before, own = OwnReports(ME), OwnReports(ME)
    up, update = (
        before.make(JOINER, one, 1, AlertReason.UNSTATED, 0.0) for one in (Status.UP, Status.UPDATED)
    )
    assert not own.is_repeated(up)
    own.inherit(before)
    assert [own.is_repeated(one) for one in (up, update, up._replace(subject=OTHER))] == [True, False, False]


@pytest.mark.parametrize(
    ("revision", "adopted"), [(REVISION_LIMIT // 2 - 2, True), (REVISION_LIMIT // 2, False)]
)
def test_a_forged_revision_cannot_use_up_the_revisions(revision: int, adopted: bool) -> None:
    own = OwnReports(ME)
    own.adopt(Alert(ME, OTHER, Status.DOWN, 1, revision=revision), 1)
    assert own.withdraw(OTHER).revision == (revision + 1 if adopted else 1)


def test_a_member_lists_the_reports_that_it_has_not_withdrawn() -> None:
    own = OwnReports(ME)
    down(own, 0b11, 0.0)
    own.make(JOINER, Status.DOWN, 0b100, AlertReason.REFUSED, 0.0)
    own.withdraw(JOINER)
    assert own.list_reported() == [OTHER.endpoint]


def test_an_objection_stands_until_the_member_reports_the_subject_itself() -> None:
    own = OwnReports(ME)
    assert not own.objects(OTHER.endpoint)
    own.withdraw(OTHER, objected=0b1)
    assert own.objects(OTHER.endpoint)
    down(own, 0b1, 0.0)
    assert not own.objects(OTHER.endpoint)
