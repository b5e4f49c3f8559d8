"""The scheduler makes calls in the order of their moments, and moves time with them."""

from math import inf

from tests.support.stepping import SteppingScheduler


def test_calls_are_made_in_the_order_of_their_moments_and_then_of_their_scheduling() -> None:
    scheduler, made = SteppingScheduler(), list[tuple[float, str]]()

    def call(name: str) -> None:
        made.append((scheduler.now, name))

    scheduler.at(2.0, call, "c")
    scheduler.after(1.0, call, "a")
    scheduler.at(1.0, call, "b")
    scheduler.at(3.5, call, "late")
    assert not scheduler.run(3.0)
    assert made == [(1.0, "a"), (1.0, "b"), (2.0, "c")]
    assert (scheduler.now, scheduler.due, scheduler.scheduled) == (3.0, 3.5, 4)


def test_it_stops_after_the_call_that_fulfils_the_condition() -> None:
    scheduler, made = SteppingScheduler(), list[int]()

    def call(number: int, changed: bool) -> None:
        made.append(number)
        scheduler.changed = changed

    for number in range(4):
        scheduler.at(float(number), call, number, number % 2 == 1)
    assert scheduler.run(10.0, lambda: bool(made))
    assert (made, scheduler.now) == ([0, 1], 1.0), "the condition is evaluated only after a change"
    assert not scheduler.run(10.0, lambda: False)
    assert (scheduler.now, scheduler.due) == (10.0, inf)


def test_an_overdue_call_does_not_move_time_back() -> None:
    scheduler = SteppingScheduler()
    scheduler.at(1.0, lambda: None)
    scheduler.now = 5.0
    scheduler.step()
    assert scheduler.now == 5.0
