"""A seed counts the joiners that wait for it."""

from rapid.protocol.epoch import crowd as crowds
from rapid.protocol.epoch.crowd import CROWD, Crowd
from tests.protocol.admission.joiners import joiner, request


def waiting(crowd):
    return [arrival.request.sender.port for arrival in crowd.arrivals()]


def test_a_few_joiners_are_no_crowd():
    crowd, sizes = Crowd(10.0), []
    for number in range(CROWD + 2):
        crowd.add(request(number), None, 0.0)
        sizes.append(crowd.mass_join_size)
    assert sizes == [0] * CROWD + [CROWD + 1, CROWD + 2]


def test_a_repeated_request_is_not_new_but_a_new_process_is():
    crowd = Crowd(10.0)
    assert [crowd.add(request(1, life), "token", 2.0) for life in (0, 0, 1)] == [True, False, True]
    assert crowd.arrivals() == [(request(1, 1), "token", 2.0)]


def test_silent_and_admitted_joiners_are_forgotten():
    crowd = Crowd(10.0)
    for number, now in ((1, 0.0), (2, 1.0), (3, 2.0), (1, 3.0), (4, 11.0)):
        crowd.add(request(number), None, now)
    assert waiting(crowd) == [3, 1, 4]
    crowd.remove_admitted([joiner(1), joiner(9)], 11.0)
    assert waiting(crowd) == [3, 4]
    crowd.clear()
    assert waiting(crowd) == []


def test_the_oldest_joiner_gives_way_at_the_limit(monkeypatch):
    monkeypatch.setattr(crowds, "LIMIT", 2)
    crowd = Crowd(10.0)
    for number in range(3):
        crowd.add(request(number), None, 0.0)
    assert waiting(crowd) == [1, 2]


def test_an_admitted_crowd_counts_for_four_times_as_long_as_it_took_to_gather():
    crowd, numbers = Crowd(30.0, slow=3.0), range(CROWD + 1)
    for number in numbers:
        crowd.add(request(number), None, 1.0)
    crowd.remove_admitted(map(joiner, numbers), 11.0)
    crowd.add(request(100), None, 50.9)
    assert crowd.mass_join_size == CROWD + 2
    crowd.remove_admitted([joiner(100)], 50.95)  # a straggler does not prolong that
    crowd.add(request(101), None, 51.0)
    assert crowd.mass_join_size == 0


def test_a_crowd_that_has_gathered_quickly_ends_with_its_view():
    crowd, numbers = Crowd(30.0, slow=3.0), range(CROWD + 1)
    for number in numbers:
        crowd.add(request(number), None, 1.0)
    crowd.remove_admitted(map(joiner, numbers), 4.0)
    crowd.add(request(100), None, 4.0)
    assert crowd.mass_join_size == 0


def test_joiners_that_return_much_later_through_another_seed_leave_no_crowd_here():
    crowd, numbers = Crowd(30.0, slow=3.0), range(CROWD + 1)
    for number in numbers:
        crowd.add(request(number), None, 1.0)
    crowd.remove_admitted(map(joiner, numbers), 600.0)
    crowd.add(request(100), None, 601.0)
    assert crowd.mass_join_size == 0
