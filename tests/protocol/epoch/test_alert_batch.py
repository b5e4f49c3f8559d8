"""When a member sends its own alerts, and which of them together."""

from math import inf

from rapid.detection.alert import Alert, Status
from rapid.overlay.cut import Cut
from rapid.overlay.member import Member
from rapid.protocol.epoch.alert_batch import SERIES, AlertBatch
from rapid.settings import Settings
from tests.protocol.harness import at
from tests.support.node_ids import id_of

SETTINGS = Settings(batch_idle_window=0.1, batch_max_delay=0.5, join_idle_window=0.02)
GONE, JOINER = Member(at(1), id_of("g")), Member(at(2), id_of("j"))
DOWN, UP = Alert(at(0), GONE, Status.DOWN, 1), Alert(at(0), JOINER, Status.UP, 1)


def leaves(alert: Alert, every: float, *, turns: int = 1000) -> float:
    """When a batch leaves to which such an alert is added again and again."""
    batch, turn = AlertBatch(SETTINGS), 0
    while batch.due > turn * every and turn < turns:
        batch.add(alert, turn * every)
        turn += 1
    return round(batch.due, 3)


def test_alerts_are_sent_once_none_was_added_for_the_idle_window() -> None:
    batch = AlertBatch(SETTINGS)
    assert batch.due == inf
    batch.add(DOWN, 1.0)
    batch.add(DOWN, 1.05)
    assert round(batch.due, 3) == 1.15
    assert batch.take() == [DOWN, DOWN]
    assert (len(batch), batch.due) == (0, inf)


def test_a_single_join_is_sent_sooner_unless_another_is_expected() -> None:
    batch = AlertBatch(SETTINGS)
    batch.expect_more(0.5)
    assert batch.due == inf, "nothing waits"
    batch.add(UP, 1.0)
    assert round(batch.due, 3) == 1.02
    batch.expect_more(1.01)
    assert round(batch.due, 3) == 1.11


def test_a_single_join_waits_for_others_while_the_view_is_new() -> None:
    def due(now: float) -> float:
        batch = AlertBatch(SETTINGS, began=3.0)
        batch.add(UP, now)
        return round(batch.due - now, 3)

    assert due(3.0) == due(3.499) == SETTINGS.batch_idle_window
    assert due(3.5) == SETTINGS.join_idle_window


def test_a_steady_trickle_does_not_delay_alerts_beyond_the_maximum() -> None:
    assert leaves(DOWN, every=0.05) == SETTINGS.batch_max_delay
    assert leaves(UP, every=0.01) == SETTINGS.batch_max_delay


def count_prompt_views(cut: Cut, gaps: list[float]) -> int:
    """Return after how many of these views the joiner's next change waits for no wave."""
    batch, now, prompt = AlertBatch(SETTINGS), 0.0, 0
    for gap in gaps:
        previous, batch = batch, AlertBatch(SETTINGS, began=(now := now + gap))
        batch.follow(previous, cut, now)
        batch.add(UP, now)
        prompt += batch.due < now + SETTINGS.batch_idle_window / 2
    return prompt


def test_one_member_changes_a_few_views_in_a_row_without_a_wait() -> None:
    own, many = Cut.of(updated=[JOINER]), [0.25] * 2 * SERIES
    assert count_prompt_views(own, many) == SERIES
    assert count_prompt_views(own, [*many, SETTINGS.batch_max_delay, *many]) == 2 * SERIES
    assert not count_prompt_views(Cut.of(updated=[GONE]), many)
    assert not count_prompt_views(Cut.of(joined=[JOINER], updated=[GONE]), many)
