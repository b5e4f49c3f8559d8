"""Shards that a function places begin, move and end as the views' placements say."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from typing import Any

import pytest

import rapid
from rapid import Evicted, FencingToken, SettingsError, View, ViewGap
from tests.support.waiting import until

from .fakes import CLUSTER, LOSER, ME, OTHER, Stage, change, following, view

HERE, THERE = str(ME.endpoint), str(LOSER.endpoint)


class Placement:
    """Answers for a view when the test has placed it."""

    def __init__(self) -> None:
        self.asked: list[int] = []
        self.cancelled: list[int] = []
        self._answers: dict[int, asyncio.Future[Mapping[str, str]]] = {}

    async def __call__(self, view: View) -> Mapping[str, str]:
        self.asked.append(view.version)
        try:
            return await self._answer(view.version)
        except asyncio.CancelledError:
            self.cancelled.append(view.version)
            raise
        except OSError:
            del self._answers[view.version]
            raise

    def place(self, version: int, **members: str) -> None:
        self._answer(version).set_result(members)

    def fail(self, version: int) -> None:
        """Have the present or the next call for this view fail."""
        self._answer(version).set_exception(OSError("no such table"))

    def _answer(self, version: int) -> asyncio.Future[Mapping[str, str]]:
        return self._answers.setdefault(version, asyncio.get_running_loop().create_future())


class Work:
    """What runs now, and each begin with its token."""

    def __init__(self) -> None:
        self.running: set[str] = set()
        self.begun: list[tuple[str, int]] = []

    async def __call__(self, shard: str, token: FencingToken) -> None:
        self.begun.append((shard, token.version))
        self.running.add(shard)
        try:
            await asyncio.Event().wait()
        finally:
            self.running.remove(shard)


def working_on(stage: Any, place: Any, work: Work, **options: Any) -> rapid.shards[str]:
    """The stage stands for a cluster."""
    return rapid.shards(stage, place, work, name="", **options)


@pytest.fixture
def placement() -> Placement:
    return Placement()


@pytest.fixture
def work() -> Work:
    return Work()


@pytest.fixture
async def working(stage: Stage, placement: Placement, work: Work) -> AsyncIterator[None]:
    """This member works on `a` and `b` in view 1, and `c` is elsewhere."""
    stage.tell(change(1, LOSER))
    placement.place(1, a=HERE, b=HERE, c=THERE)
    async with working_on(stage, placement, work):
        stage.renew(1, 90.0)
        await until(lambda: work.running == {"a", "b"})
        yield


async def test_work_goes_on_until_the_next_view_is_placed(
    stage: Stage, placement: Placement, work: Work, working: None
) -> None:
    stage.tell(change(2, LOSER))
    stage.renew(2, 90.0)
    await until(lambda: placement.asked == [1, 2])
    assert work.running == {"a", "b"}
    assert stage.driver.released == (CLUSTER, 1), "it works by the earlier placement"
    placement.place(2, a=HERE, b=THERE, c=HERE)
    await until(lambda: work.running == {"a", "c"})
    assert work.begun[2:] == [("c", 2)]
    assert stage.driver.released == (CLUSTER, 2)


async def test_other_readers_have_a_view_before_it_is_placed(
    stage: Stage, placement: Placement, working: None
) -> None:
    async with following(stage) as told:
        stage.tell(change(2, LOSER))
        await until(lambda: told[-1:] == [change(2, LOSER)])
    assert placement.asked == [1, 2]


async def test_views_are_placed_one_after_the_other(
    stage: Stage, placement: Placement, work: Work, working: None
) -> None:
    placement.place(3, a=HERE, b=HERE)
    stage.tell(change(2, LOSER), change(3, LOSER))
    stage.renew(3, 90.0)
    await until(lambda: placement.asked == [1, 2])
    placement.place(2, b=HERE)
    await until(lambda: placement.asked == [1, 2, 3])
    await until(lambda: work.begun[2:] == [("a", 3)])
    assert work.running == {"a", "b"}


@pytest.mark.parametrize("end", [Evicted(CLUSTER, 2), ViewGap(view(4), 1)])
async def test_a_view_that_is_over_is_not_placed_any_more(
    stage: Stage, placement: Placement, work: Work, working: None, end: rapid.Change
) -> None:
    stage.tell(change(2, LOSER))
    await until(lambda: placement.asked[-1] == 2)
    stage.tell(end)
    await until(lambda: placement.cancelled == [2])
    placement.place(4, a=HERE)
    await until(lambda: not work.running)


async def test_an_evicted_member_works_by_the_placement_of_its_next_cluster(
    stage: Stage, placement: Placement, work: Work, working: None
) -> None:
    stage.tell(Evicted(CLUSTER, 2))
    await until(lambda: not work.running)
    placement.place(7, c=HERE)
    stage.tell(rapid.ViewChange(view(7, cluster_id=OTHER), (), ()))
    stage.renew(7, 90.0, cluster_id=OTHER)
    await until(lambda: work.running == {"c"})


async def test_a_member_can_leave_before_its_view_is_placed(
    stage: Stage, placement: Placement, work: Work, working: None
) -> None:
    stage.tell(change(2, LOSER))
    await until(lambda: placement.asked[-1] == 2)
    await asyncio.wrap_future(stage.feed.close_priority())
    assert not work.running
    await until(lambda: placement.cancelled)
    assert placement.cancelled == [2]


async def test_a_placement_that_failed_is_asked_for_again(
    stage: Stage, placement: Placement, work: Work
) -> None:
    stage.tell(change(1))
    async with working_on(stage, placement, work, retry=0.001):
        stage.renew(1, 90.0)
        await until(lambda: placement.asked)
        placement.fail(1)
        await until(lambda: len(placement.asked) > 1)
        placement.place(1, a=HERE)
        await until(lambda: work.running == {"a"})


async def test_of_many_views_that_wait_for_a_placement_the_newest_is_kept(
    stage: Stage, placement: Placement, work: Work, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What places them may be down for hours."""
    monkeypatch.setattr("rapid._features.work.placed_changes.BUFFER", 3)
    stage.tell(change(1))
    async with working_on(stage, placement, work):
        stage.renew(1, 90.0)
        await until(lambda: placement.asked == [1])
        for version in range(2, 5):
            stage.tell(change(version))
        await until(lambda: placement.asked == [1, 4])
        assert placement.cancelled == [1]
        stage.renew(4, 90.0)
        placement.place(4, a=HERE)
        await until(lambda: work.begun == [("a", 4)])


async def test_without_retry_a_failed_placement_ends_the_block(
    stage: Stage, placement: Placement, work: Work
) -> None:
    stage.tell(change(1))
    placement.fail(1)
    with pytest.raises(OSError, match="no such table"):
        async with working_on(stage, placement, work, retry=None):
            await asyncio.Event().wait()


async def test_an_answer_that_is_no_mapping_is_refused(stage: Stage, work: Work) -> None:
    async def place(view: View) -> list[str]:
        return ["a"]

    stage.tell(change(1))
    with pytest.raises(SettingsError, match="a mapping"):
        async with working_on(stage, place, work):
            await asyncio.Event().wait()


async def test_a_ring_and_a_placement_are_refused_together(
    stage: Stage, placement: Placement, work: Work
) -> None:
    with pytest.raises(SettingsError, match="combined with ring"):
        working_on(stage, placement, work, ring=lambda view: view.ring(role="worker"))
