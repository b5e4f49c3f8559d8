"""How an observer probes joiners, without the node around it."""

from collections.abc import Sequence
from math import inf

import pytest

from rapid.detection.alert import AlertReason
from rapid.overlay import memory_size
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.admission import joiner_probes
from rapid.protocol.admission.joiner_probes import (
    ATTEMPTS,
    ROOM,
    CheckJoiner,
    JoinerProbes,
    ProbeJoiner,
    Step,
    Unreachable,
    Verified,
)
from rapid.settings import Settings
from tests.protocol.fakes import named
from tests.protocol.harness import at
from tests.support.node_ids import id_of

LAN = Settings.lan()
RETRY = LAN.probe_timeout / 2
JOINER, OTHER = named(1), named(2)
AGAIN = Member(JOINER.endpoint, id_of("a"))
"""A later process at the first one's address."""


class Door:
    """An admission, and what it has done."""

    def __init__(self, *, checks: bool = False, room: int = ROOM) -> None:
        self.probed: list[Member] = []
        self.reached: list[tuple[Member, int, object, Endpoint | None]] = []
        self.gone: list[tuple[Member, AlertReason]] = []
        self.health_checked: list[Member] = []
        self.admission = JoinerProbes(LAN, checks=checks, room=room)

    def follow(self, steps: Sequence[Step]) -> None:
        """Take note of what an input has led to."""
        for step in steps:
            match step:
                case ProbeJoiner(member):
                    self.probed.append(member)
                case CheckJoiner(member):
                    self.health_checked.append(member)
                case Verified(joiner):
                    self.reached.append((joiner.member, joiner.version, joiner.token, joiner.relay))
                case Unreachable(joiner, reason):
                    self.gone.append((joiner.member, reason))

    def admit(
        self,
        member: Member = JOINER,
        now: float = 0.0,
        version: int = 1,
        token: str | None = None,
        relay: Endpoint | None = None,
    ) -> bool:
        steps = self.admission.admit(member, version, token, now, relay)
        self.follow(steps or ())
        self.wake(now)
        return steps is not None

    def wake(self, now: float) -> None:
        self.follow(self.admission.wake(now))

    def answer(self, member: Member, now: float = 0.0) -> None:
        self.follow(self.admission.on_answered(member.endpoint, member.node_id, now))

    def pass_(self, member: Member, passed: bool, now: float = 0.0) -> None:
        self.follow(self.admission.on_health_checked(member.endpoint, member.node_id, passed, now))

    def give_up(self) -> None:
        """Let the time pass in which joiners may answer."""
        while self.admission.due < inf:
            self.wake(self.admission.due)


def test_a_joiner_is_probed_at_once_and_reached_when_it_answers() -> None:
    door = Door()
    assert door.admission.due == inf
    assert door.admit(token="way", relay=at(9))
    assert door.probed == [JOINER]
    assert door.reached == []
    door.answer(JOINER)
    assert door.reached == [(JOINER, 1, "way", at(9))]
    door.answer(JOINER)
    assert len(door.reached) == 1, "the answer to another probe of it"
    door.wake(RETRY)
    assert door.probed == [JOINER]
    assert (door.gone, len(door.admission)) == ([], 1)


def test_a_joiner_that_does_not_answer_is_probed_twice_a_timeout_and_given_up() -> None:
    door = Door()
    door.admit(now=5.0)
    for attempt in range(1, ATTEMPTS):
        assert door.admission.due == pytest.approx(5.0 + attempt * RETRY)
        door.wake(door.admission.due - 0.001)
        assert len(door.probed) == attempt
        door.wake(door.admission.due)
        assert len(door.probed) == attempt + 1
    assert door.gone == []
    door.wake(door.admission.due)
    assert len(door.probed) == ATTEMPTS
    assert door.gone == [(JOINER, AlertReason.SILENT)]
    assert (len(door.admission), door.admission.due) == (0, inf)
    door.answer(JOINER)
    assert door.reached == []


def test_all_due_joiners_are_probed_in_turn() -> None:
    door = Door()
    for number in (3, 1, 2):
        door.admission.admit(named(number), 1, None, float(number))
    assert door.admission.due == 1.0
    door.wake(2.0)
    assert door.probed == [named(1), named(2)]
    door.wake(3.0)
    assert named(3) in door.probed


def test_a_joiner_that_answers_does_not_delay_the_probes_of_others() -> None:
    door = Door()
    for number in (1, 2):
        door.admit(named(number))
    door.answer(named(1))
    door.wake(RETRY)
    assert door.probed == [named(1), named(2), named(2)]


def test_joiners_that_time_out_together_are_given_up_together() -> None:
    door = Door()
    for number in (1, 2):
        door.admission.admit(named(number), 1, None, 0.0)
    while not door.gone:
        door.wake(door.admission.due)
        assert door.probed.count(named(1)) == door.probed.count(named(2))
    assert [member for member, _ in door.gone] == [named(1), named(2)]


def test_a_joiner_is_given_up_with_the_reason() -> None:
    door = Door()
    door.admission.on_refused(JOINER.endpoint)
    door.admit()
    door.admit(OTHER)
    door.admission.on_refused(JOINER.endpoint)
    door.give_up()
    assert door.gone == [(JOINER, AlertReason.REFUSED), (OTHER, AlertReason.SILENT)]


def test_a_repeated_request_causes_no_further_probe() -> None:
    door = Door()
    door.admit(token="old", relay=at(8))
    door.admit(now=0.1, version=2, token="new", relay=at(9))
    door.admit(now=0.2, version=3)
    assert door.probed == [JOINER]
    door.answer(JOINER)
    assert door.reached == [(JOINER, 3, "new", at(9))], "the newest version, and the last way back"


def test_a_joiner_that_was_reached_counts_as_reached_when_it_asks_again() -> None:
    door = Door()
    door.admit()
    door.answer(JOINER)
    door.admit(now=3.0, version=2)
    assert [version for _, version, _, _ in door.reached] == [1, 2]
    assert door.probed == [JOINER]


def test_a_joiner_whose_health_check_is_open_is_not_probed_again() -> None:
    door = Door(checks=True)
    door.admit()
    door.answer(JOINER)
    door.admit(now=3.0)
    assert (door.probed, door.reached) == ([JOINER], [])
    door.pass_(JOINER, True)
    assert len(door.reached) == 1


# -- the application's check


def test_with_a_health_check_a_joiner_needs_an_answer_and_a_passed_check() -> None:
    door = Door(checks=True)
    door.admit()
    door.pass_(JOINER, True)
    assert door.reached == [], "nobody has asked yet"
    door.answer(JOINER)
    assert (door.health_checked, door.reached) == ([JOINER], [])
    door.pass_(AGAIN, True)
    door.pass_(OTHER, True)
    assert door.reached == []
    door.pass_(JOINER, True)
    door.pass_(JOINER, False)
    assert (len(door.reached), door.gone) == (1, [])


def test_an_unhealthy_joiner_is_given_up() -> None:
    door = Door(checks=True)
    door.admit()
    door.answer(JOINER)
    door.pass_(JOINER, False)
    assert door.gone == [(JOINER, AlertReason.UNHEALTHY)]
    assert len(door.admission) == 0


# -- several processes at one address


def test_a_later_process_at_an_address_replaces_the_earlier_joiner() -> None:
    door = Door(checks=True)
    door.admit(token="old", relay=at(8))
    door.answer(JOINER)
    door.pass_(JOINER, True)
    door.admission.on_refused(JOINER.endpoint)
    door.admit(AGAIN, now=1.0, version=2)
    assert door.probed == [JOINER, AGAIN]
    door.answer(JOINER)
    assert door.health_checked == [JOINER]
    door.answer(AGAIN)
    door.pass_(AGAIN, True)
    assert door.reached[1:] == [(AGAIN, 2, None, None)]
    assert len(door.admission) == 1


def test_a_later_process_at_an_address_has_all_its_probes_and_its_own_reason() -> None:
    door = Door()
    door.admit()
    for _ in range(ATTEMPTS - 1):
        door.wake(door.admission.due)
    door.admission.on_refused(JOINER.endpoint)
    door.admit(AGAIN, now=door.admission.due - 0.1)
    assert AGAIN not in door.probed, "it is probed when the earlier would be"
    for _ in range(ATTEMPTS):
        door.wake(door.admission.due)
    assert door.gone == []
    assert door.probed.count(AGAIN) == ATTEMPTS
    door.wake(door.admission.due)
    assert door.gone == [(AGAIN, AlertReason.SILENT)]


# -- whether more may answer any moment


def test_more_joiners_are_expected_while_a_first_probe_is_open() -> None:
    door = Door()
    assert not door.admission.expects_more
    door.admit()
    door.admit(OTHER)
    door.answer(JOINER)
    assert door.admission.expects_more
    door.answer(OTHER)
    assert not door.admission.expects_more


def test_after_its_second_probe_a_joiner_is_no_longer_expected() -> None:
    door = Door()
    door.admit()
    door.wake(RETRY)
    assert not door.admission.expects_more
    door.answer(JOINER)
    assert door.reached == [(JOINER, 1, None, None)], "it counts all the same"


def test_a_forgotten_joiner_is_no_longer_expected() -> None:
    door = Door()
    door.admit()
    door.admission.take(inf, 0.0)
    assert not door.admission.expects_more


# -- a few at a time


@pytest.fixture
def one_at_a_time(monkeypatch: pytest.MonkeyPatch) -> Door:
    monkeypatch.setattr(joiner_probes, "PROBED", 1)
    door = Door()
    door.admit(JOINER)
    door.admit(OTHER, now=0.1)
    door.admit(named(3), now=0.1)
    assert door.probed == [JOINER]
    return door


def test_the_next_joiner_is_probed_when_one_answers(one_at_a_time: Door) -> None:
    door = one_at_a_time
    door.answer(JOINER, 0.2)
    assert door.admission.due == 0.2
    assert door.admission.expects_more
    door.wake(0.2)
    assert door.probed == [JOINER, OTHER]
    door.wake(0.2 + RETRY)
    assert door.probed == [JOINER, OTHER, OTHER]


def test_the_next_joiner_is_probed_when_one_is_given_up(one_at_a_time: Door) -> None:
    door = one_at_a_time
    for _ in range(ATTEMPTS):
        last = door.admission.due
        door.wake(last)
    assert [member for member, _ in door.gone] == [JOINER]
    assert OTHER in door.probed, "at once"
    assert door.admission.due == pytest.approx(last + RETRY)


def test_the_next_joiner_is_probed_when_one_is_unhealthy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(joiner_probes, "PROBED", 1)
    door = Door(checks=True)
    door.admit(JOINER)
    door.answer(JOINER, 0.1)
    door.admit(OTHER, now=0.2)
    door.admit(named(3), now=0.2)
    assert door.probed == [JOINER, OTHER], "whoever has answered is not waited for"
    door.answer(OTHER, 0.3)
    door.pass_(OTHER, False, 0.4)
    assert door.admission.due == 0.3
    door.pass_(JOINER, False, 0.5)
    door.wake(0.5)
    assert door.probed == [JOINER, OTHER, named(3)]


def test_the_next_joiner_is_probed_when_one_is_forgotten(one_at_a_time: Door) -> None:
    door = one_at_a_time
    door.admit(OTHER, now=0.2, version=2)
    door.admission.take(2, 0.3)
    assert door.admission.due == 0.3
    door.wake(0.3)
    assert door.probed == [JOINER, OTHER]
    door.give_up()
    assert not door.admission.expects_more


def test_a_waiting_joiner_that_answers_does_not_use_up_a_turn(one_at_a_time: Door) -> None:
    door = one_at_a_time
    door.answer(OTHER, 0.2)
    assert [member for member, *_ in door.reached] == [OTHER]
    assert door.probed == [JOINER]
    door.answer(JOINER, 0.3)
    door.wake(0.3)
    assert door.probed == [JOINER, named(3)]


def test_a_waiting_joiner_that_asks_again_keeps_waiting(one_at_a_time: Door) -> None:
    door = one_at_a_time
    door.admit(OTHER, now=0.2)
    door.admit(AGAIN, now=0.2)
    assert door.probed == [JOINER]
    assert len(door.admission) == 3


# -- joiners that give up


def test_a_joiner_that_gives_up_makes_room_for_the_next_one(one_at_a_time: Door) -> None:
    door = one_at_a_time
    assert door.admission.forget(JOINER.endpoint, JOINER.node_id, 0.2) is False
    assert len(door.admission) == 2
    door.wake(0.2)
    assert door.probed == [JOINER, OTHER]


def test_a_joiner_that_was_reported_is_not_forgotten() -> None:
    door = Door()
    door.admit()
    door.answer(JOINER)
    assert door.admission.forget(JOINER.endpoint, JOINER.node_id, 0.2) is True
    assert len(door.admission) == 1


def test_only_the_process_that_has_asked_can_give_up() -> None:
    door = Door()
    door.admit()
    assert door.admission.forget(AGAIN.endpoint, AGAIN.node_id, 0.2) is None
    assert door.admission.forget(OTHER.endpoint, OTHER.node_id, 0.2) is None
    assert len(door.admission) == 1


# -- a new epoch


def test_a_new_epoch_forgets_joiners_of_earlier_ones_and_keeps_the_others() -> None:
    door = Door()
    for number, version in ((3, 1), (1, 2), (2, 1), (4, 2)):
        door.admit(named(number), version=version)
    for number in (1, 2, 3):
        door.answer(named(number))
    door.reached.clear()
    assert [joiner.member for joiner in door.admission.take(2, 0.0)] == [named(3), named(2)]
    door.follow(door.admission.verified)
    assert [member for member, _, _, _ in door.reached] == [named(1)], "the other has not answered"
    assert len(door.admission) == 2


# -- room


def test_the_memory_limit_covers_all_waiting_joiners_until_they_are_given_up() -> None:
    room = 2 * memory_size.JOINER + memory_size.METADATA + memory_size.ENTRY + 8
    door = Door(room=room)
    big = Member(AGAIN.endpoint, AGAIN.node_id, {"four": "four"})
    for _ in range(3):
        assert door.admit(JOINER)
        assert door.admit(big), "it takes the earlier one's place"
        assert not door.admit(Member(big.endpoint, id_of("b"), {"four": "x" * (memory_size.JOINER + 5)}))
        assert door.admit(OTHER)
        assert not door.admit(named(3))
        assert door.admit(big), "it is there already"
        door.admission.take(inf, 0.0)
    assert door.admit(Member(at(5), id_of("c"), {"four": "x" * (memory_size.JOINER + 4)}))
    door.give_up()
    assert door.admit(Member(at(5), id_of("c"), {"four": "x" * (memory_size.JOINER + 4)}))
