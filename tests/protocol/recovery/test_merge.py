"""Merging with a larger cluster: a member gives up nothing before that cluster has let it in."""

from collections.abc import Callable, Sequence
from random import Random

import pytest

from rapid.errors import SettingsError
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.context import Context
from rapid.protocol.lineage import Lineage
from rapid.protocol.membership import Membership
from rapid.protocol.messages import Leaving, Message, NewClusterForced
from rapid.protocol.outputs import (
    Evicted,
    ForceNewClusterRejected,
    MergeFailed,
    OtherClusterFound,
    QuorumLost,
    QuorumRestored,
)
from rapid.protocol.ranking import ClusterSummary
from rapid.settings import Settings
from rapid.simulation import Process, ScenarioError, World
from tests.protocol.builders import new_node
from tests.protocol.harness import at, view
from tests.protocol.scripted_network import ScriptedNetwork
from tests.simulation.world_mutants import merge_leaves_before_admission
from tests.support.markers import SLOW, slow_except

LAN = Settings.lan()
K = Settings.lan(k=8, h=7)


class Two:
    """Two clusters, ``near`` and ``far``, whose members can merge; apart until :meth:`meet`."""

    def __init__(
        self,
        near: int,
        far: int,
        seed: int = 1,
        *,
        far_settings: Settings | None = None,
        far_merges: bool = True,
    ) -> None:
        self.world = world = World(seed)
        self.near = [f"a{number}:7400" for number in range(near)]
        self.far = [f"b{number}:7400" for number in range(far)]
        for side, other, settings, merge in (
            (self.near, self.far, None, True),
            (self.far, self.near, far_settings, far_merges),
        ):
            for address in side:
                world.add(address, seeds=[*side[:2], *other[:2]], settings=settings, merge=merge)
        world.partition([self.near, self.far])
        world.start()
        settled = world.run_until(lambda: self.sizes(self.near + self.far) == {near, far}, 60.0)
        assert settled, world.summary()
        self.ids = self.cluster_of(self.near[0]), self.cluster_of(self.far[0])

    def meet(self) -> None:
        self.world.heal()

    def view(self, address: str) -> Configuration:
        found = self.world.view_of(address)
        assert found is not None
        return found

    def cluster_of(self, address: str) -> ClusterId:
        return self.view(address).cluster_id

    def sizes(self, addresses: Sequence[str]) -> set[int]:
        views = map(self.world.view_of, addresses)
        return {0 if found is None else found.size for found in views}

    def process(self, address: str) -> Process:
        return self.world.processes_of(address)[-1]

    def told(self, address: str, kind: type) -> list[object]:
        return [event for _, event in self.process(address).events if isinstance(event, kind)]

    def moves(self, addresses: Sequence[str]) -> int:
        return sum(self.process(address).node.stats["merges"] for address in addresses)

    def tries(self, addresses: Sequence[str]) -> int:
        return sum(self.process(address).node.stats["merges_started"] for address in addresses)


def always(world: World, promise: Callable[[], bool], seconds: float) -> None:
    """It holds at every moment of this time."""
    assert not world.run_until(lambda: not promise(), seconds)


# -- a membership ends only once there is another


def in_a_cluster_all_the_time(two: Two, addresses: Sequence[str]) -> bool:
    return all(two.process(address).node.epoch is not None for address in addresses)


@pytest.mark.parametrize(
    ("near", "far"),
    [(1, 2), pytest.param(3, 5, marks=SLOW), pytest.param(4, 7, marks=SLOW), pytest.param(6, 6, marks=SLOW)],
)
def test_a_merging_member_is_in_one_cluster_or_the_other_at_any_time(near: int, far: int) -> None:
    two = Two(near, far)
    everybody = two.near + two.far
    two.meet()
    always(two.world, lambda: in_a_cluster_all_the_time(two, everybody), 30.0)
    assert two.world.agreed()
    assert not any(two.told(address, Evicted) for address in everybody)


def stays_whole(left: int, far: int, *, warned: float) -> None:
    """Three healthy members meet what is left of ``far``, whose quorum is gone for so many seconds."""
    two = Two(3, far)
    lost = two.far[left:]
    two.world.crash(lost, silent=True)
    two.world.run(warned)
    two.meet()
    two.world.run(180.0)
    assert {two.cluster_of(address) for address in two.near} == {two.ids[0]}
    assert two.moves(two.near) == 0
    assert two.world.agreed(), "and those that have no quorum have joined them"


@pytest.mark.each_value
@pytest.mark.parametrize(("left", "far"), [(1, 4), (2, 5), (3, 7), (4, 9)])
@pytest.mark.parametrize("warned", [pytest.param(0.0, marks=SLOW), 5.0, pytest.param(40.0, marks=SLOW)])
def test_a_healthy_cluster_does_not_merge_into_one_without_a_quorum(
    left: int, far: int, warned: float
) -> None:
    stays_whole(left, far, warned=warned)


@pytest.mark.slow
@pytest.mark.each_value
@pytest.mark.parametrize("settings", [K, Settings.lan(h=8), Settings.lan(l=2)], ids=["k", "h", "l"])
@pytest.mark.parametrize(("near", "far"), [(3, 5), (5, 3)])
def test_no_member_merges_into_a_cluster_with_other_watermarks(
    settings: Settings, near: int, far: int
) -> None:
    two = Two(near, far, far_settings=settings)
    smaller = two.near if near < far else two.far
    two.meet()
    always(two.world, lambda: in_a_cluster_all_the_time(two, two.near + two.far), 300.0)
    assert (two.sizes(two.near), two.sizes(two.far)) == ({near}, {far})
    assert two.moves(two.near + two.far) == 0
    [failed, *_] = two.told(smaller[0], MergeFailed)
    assert isinstance(failed, MergeFailed)
    assert "refused: its " in failed.reason
    assert two.told(smaller[0], OtherClusterFound) == [
        OtherClusterFound(failed.endpoint, str(failed.cluster_id), max(near, far), merging=False)
    ]


@pytest.mark.slow
def test_a_failed_attempt_to_merge_leaves_the_member_in_its_cluster() -> None:
    """The other cluster has lost its quorum without knowing, so nobody can be let in."""
    two = Two(3, 8, far_merges=False)
    two.world.crash(two.far[4:], silent=True)
    two.meet()
    assert two.world.run_until(lambda: two.tries(two.near) > 0, 30.0)
    always(two.world, lambda: in_a_cluster_all_the_time(two, two.near), 2 * LAN.join_timeout)
    assert any(two.told(address, MergeFailed) for address in two.near)
    assert [two.process(address).node.joining_id for address in two.near] == [None] * 3
    assert {two.cluster_of(address) for address in two.near} == {two.ids[0]}


def test_a_merging_member_still_votes_and_detects_failures_in_its_own_cluster() -> None:
    """Three have to agree on removing the fourth, while all try to get in where nobody can be let in."""
    two = Two(4, 10)
    two.world.crash(two.far[5:], silent=True)
    two.meet()
    assert two.world.run_until(lambda: two.tries(two.near) == 4, 10.0)
    assert None not in {two.process(address).node.joining_id for address in two.near}
    two.world.crash(two.near[3], silent=True)
    assert two.world.run_until(lambda: two.sizes(two.near[:3]) == {3}, 15.0)
    assert two.moves(two.near[:3]) == 0


@pytest.mark.parametrize("seed", slow_except(range(3), 1))
def test_the_number_of_live_members_decides_which_cluster_yields(seed: int) -> None:
    """Ten of whom five have crashed are five, fewer than six, though their view will not change any more."""
    two = Two(6, 10, seed)
    two.world.crash(two.far[5:], silent=True)
    known = lambda: {failing(two, address) for address in two.far[:5]} == {5}  # noqa: E731 - a condition
    assert two.world.run_until(known, 30.0)
    two.meet()
    two.world.expect_agreement(90.0)
    assert two.cluster_of(two.near[0]) == two.ids[0]
    assert two.tries(two.near) == 0


def failing(two: Two, address: str) -> int:
    epoch = two.process(address).node.epoch
    assert epoch is not None
    return len(epoch.detector.failing)


# -- the way out of the old cluster


def test_a_merging_member_leaves_its_old_cluster_in_order() -> None:
    two = Two(4, 7)
    took_leave: set[Endpoint] = set()

    def hear(sender: Endpoint, message: Message) -> None:
        if isinstance(message, Leaving):
            took_leave.add(sender)
            assert message.cluster_id == two.ids[0]

    two.world.watch(hear)
    two.meet()
    two.world.expect_agreement(60.0)
    assert took_leave == set(map(Endpoint.parse, two.near))


def test_a_cluster_that_loses_its_quorum_while_merging_ends_in_the_other_one() -> None:
    two = Two(7, 9)
    two.meet()
    assert two.world.run_until(lambda: two.moves(two.near) > 0, 30.0)
    staying = [address for address in two.near if not two.moves([address])]
    two.world.crash(staying[1:][: len(staying) // 2], silent=True)
    two.world.expect_agreement(90.0)
    assert two.cluster_of(two.far[0]) == two.ids[1]


def test_a_member_without_seeds_of_the_other_cluster_follows_its_peers_there() -> None:
    """The last of the old cluster has no seed but its own: those who went are how it learns of the larger."""
    world = World(5)
    near = [world.add(f"a{number}:7400", seeds=["a0:7400"], merge=True) for number in range(3)]
    far = [world.add(f"b{number}:7400", seeds=["b0:7400", "a0:7400"], merge=True) for number in range(5)]
    world.partition([near, far])
    world.start()
    apart = lambda: {len(life.configuration.members) for life in world.live if life.configuration} == {3, 5}  # noqa: E731 - a condition
    assert world.run_until(apart, 30.0)
    world.partition([far, near[2:]], bridges=near[:2])
    world.run(20.0)
    world.heal()
    world.expect_agreement(90.0)


def quiet_after(two: Two, seconds: float) -> None:
    moves = two.moves(two.near + two.far)
    two.world.run(seconds)
    assert two.moves(two.near + two.far) == moves


@pytest.mark.each_value
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("near", "far"),
    [(1, 1), pytest.param(2, 2, marks=SLOW), pytest.param(5, 5, marks=SLOW), pytest.param(2, 3, marks=SLOW)],
)
def test_each_member_of_the_smaller_cluster_merges_once(near: int, far: int, seed: int) -> None:
    two = Two(near, far, seed)
    two.meet()
    two.world.expect_agreement(60.0)
    assert two.moves(two.near + two.far) == min(near, far)
    quiet_after(two, 300.0)
    assert two.world.agreed()


@pytest.mark.slow
def test_clusters_that_are_partitioned_while_merging_become_one_in_the_end() -> None:
    for seed in range(4):
        two = Two(4, 5, seed)
        two.meet()
        assert two.world.run_until(lambda: two.tries(two.near) > 0, 30.0)  # noqa: B023 - it ends with its turn
        two.world.run(0.3 * seed)
        two.world.partition([two.near, two.far])
        two.world.run(40.0)
        two.meet()
        two.world.expect_agreement(120.0)
        quiet_after(two, 120.0)


# -- what has changed when it could go


def cuts(life: Process) -> list[Cut]:
    return [seen.cut for seen in life.views if seen.cut is not None]


def test_a_member_stays_when_its_own_cluster_has_outgrown_the_other(monkeypatch: pytest.MonkeyPatch) -> None:
    two = Two(2, 3)
    two.world.run(30.0)  # a recent cluster would yield whatever its size is
    two.meet()
    assert two.world.run_until(lambda: two.tries(two.near) > 0, 30.0)
    # as if many had joined just before the other cluster has let it in
    real = Context.summary

    def own_summary(context: Context) -> ClusterSummary:
        summary = real(context)
        return summary._replace(size=9) if summary.cluster_id == two.ids[0] else summary

    monkeypatch.setattr(Context, "summary", own_summary)
    two.world.run(20.0)
    assert two.moves(two.near) == 0
    assert two.sizes(two.near) == {2}
    assert two.sizes(two.far) == {3}, "where it had been let in it has taken leave"
    assert any(removal.left for cut in cuts(two.process(two.far[0])) for removal in cut.removed)


def test_a_seed_moves_when_its_lease_has_ended_and_its_joiners_follow() -> None:
    world = World(1)
    seed, joiners, others = "a0:7400", [f"a{number}:7400" for number in range(1, 5)], ["b0:7400", "b1:7400"]
    for address in (seed, *joiners):
        world.add(address, seeds=[seed])
    for address in others:
        world.add(address, seeds=[others[0], seed])
    world.partition([[seed], others])
    for address in (seed, *others):
        world.start(address)
    world.run(120.0)
    alone = world.processes_of(seed)[-1]
    world.call(alone, lambda node, now: node.use_lease(True, now))
    world.run(5.0)
    world.heal()
    assert world.run_until(lambda: alone.node.stats["outranked"] > 0, 30.0)
    world.run(0.1)
    assert alone.membership is not None
    assert alone.membership.size == 1, "it stays until its lease ends"
    for joiner in joiners:
        world.start(joiner)
    world.expect_agreement(60.0)
    assert alone.membership.size == 7


def test_a_merging_member_that_leaves_ends_in_neither_cluster() -> None:
    two = Two(3, 5)
    two.meet()
    assert two.world.run_until(lambda: two.tries(two.near[2:]) > 0, 30.0)
    two.world.leave(two.near[2])
    two.world.expect_agreement(60.0)
    assert two.process(two.near[2]).ended_by is not None
    assert two.sizes(two.far) == {7}


def test_a_request_to_force_a_new_cluster_is_rejected_when_the_member_merges_first() -> None:
    two = Two(2, 5)
    two.world.crash(two.near[1], silent=True)
    two.world.run(20.0)
    two.meet()
    assert two.world.run_until(lambda: two.tries(two.near[:1]) > 0, 30.0)
    for _ in range(20):
        two.world.force_new_cluster(two.near[0])
        two.world.run(0.1)
        if two.moves(two.near[:1]):
            break
    two.world.expect_agreement(60.0)
    assert two.cluster_of(two.near[0]) == two.ids[1] or two.told(two.near[0], ForceNewClusterRejected)


def test_a_lost_quorum_is_reported_as_restored_in_the_other_cluster() -> None:
    two = Two(3, 5)
    two.world.crash(two.near[1:], silent=True)
    assert two.world.run_until(lambda: bool(two.told(two.near[0], QuorumLost)), 60.0)
    two.meet()
    two.world.expect_agreement(60.0)
    life = two.process(two.near[0])
    [restored] = two.told(two.near[0], QuorumRestored)
    assert isinstance(restored, QuorumRestored)
    assert restored.version in {seen.configuration.version for seen in life.views}
    assert [type(event) for _, event in life.events][-2:] == [OtherClusterFound, QuorumRestored]


# -- clusters that were forced


@pytest.mark.parametrize("left", [2, pytest.param(3, marks=SLOW)])
def test_no_member_of_a_forced_cluster_returns_to_a_stale_survivor(left: int) -> None:
    """It still holds the larger view of the cluster that was forced into another."""
    world = World(3)
    seeds = ["m0:7400", "m1:7400", "m4:7400"]
    members = world.add_members(7, seeds=seeds, merge=True)
    world.start()
    world.expect_agreement(30.0)
    stale = members[4]
    world.crash(members[5:], silent=True)
    world.partition([members[:4], [stale]])
    world.crash(members[left:4], silent=True)
    world.run(20.0)
    old = world.view_of(members[0])
    world.force_new_cluster(members[0])
    world.run(3.0)
    forced = world.view_of(members[0])
    assert old is not None
    assert forced is not None
    assert forced.cluster_id != old.cluster_id
    world.heal()
    world.expect_agreement(90.0)
    assert {world.view_of(life.host.endpoint).cluster_id for life in world.live} == {forced.cluster_id}  # type: ignore[union-attr]  # it is there
    assert sum(life.node.stats["merges"] for life in world.live if life.host.endpoint != stale) == 0
    world.run(120.0)
    assert world.agreed()


def test_a_joiner_learns_which_clusters_its_own_has_replaced() -> None:
    stage = ScriptedNetwork(merge=True)
    nodes = stage.form(3)
    old = view(nodes[0])
    new = Configuration.of(ClusterId(b"n" * 16), old.version + 1, old.members, old.k)
    for node in nodes:
        node.receive(NewClusterForced(at(0), old.cluster_id, old.version, new), stage.now)
        stage.settle(node)
    late = stage.add(9, 0)
    assert stage.until(lambda: late.configuration is not None and late.configuration.size == 4)
    assert late._context.lineage.ids == (old.cluster_id,)
    state = late._parts.state
    assert isinstance(state, Membership)
    larger = ClusterSummary(old.cluster_id, 99, 0, quorum_lost=False)
    assert not late._parts.rivals.on_heard(at(50), larger, stage.now, as_seed=True)
    assert late.stats["merges_started"] == 0


# -- options


@pytest.mark.parametrize(
    ("options", "field"), [({"merge": True}, "merge"), ({"expected": 3}, "bootstrap_expect")]
)
def test_cluster_id_excludes_merge_and_bootstrap_expect(options: dict[str, object], field: str) -> None:
    with pytest.raises(SettingsError) as refused:
        new_node(at(0), LAN, Random(1), cluster_id=ClusterId(b"c" * 16), **options)  # type: ignore[arg-type]  # of several types
    assert refused.value.field == field
    with pytest.raises(ScenarioError, match=field):
        World(1).add("m0:7400", cluster_id="c0" * 16, **options)  # type: ignore[arg-type]  # of several types


# -- what a planted bug would do


def by_the_size_of_the_view(plant: pytest.MonkeyPatch) -> None:
    real = ClusterSummary.rank
    plant.setattr(ClusterSummary, "rank", lambda one, successor: real(one._replace(failing=0), successor))


def quorum_ignored(plant: pytest.MonkeyPatch) -> None:
    real = ClusterSummary.rank
    plant.setattr(ClusterSummary, "rank", lambda one, successor: real(one, successor)[1:])


def replaced_forgotten(plant: pytest.MonkeyPatch) -> None:
    plant.setattr(Lineage, "enter", lambda lineage, cluster_id, predecessors: None)


@pytest.mark.parametrize(
    ("bug", "check"),
    [
        (merge_leaves_before_admission, test_a_failed_attempt_to_merge_leaves_the_member_in_its_cluster),
        pytest.param(merge_leaves_before_admission, lambda: stays_whole(2, 5, warned=0.0), marks=SLOW),
        pytest.param(quorum_ignored, lambda: stays_whole(4, 9, warned=40.0), marks=SLOW),
        pytest.param(
            by_the_size_of_the_view,
            lambda: test_the_number_of_live_members_decides_which_cluster_yields(0),
            marks=SLOW,
        ),
        (replaced_forgotten, test_a_joiner_learns_which_clusters_its_own_has_replaced),
    ],
)
def test_the_tests_above_find_planted_bugs(
    bug: Callable[[pytest.MonkeyPatch], None], check: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each check is one of the tests above, which pass without it."""
    bug(monkeypatch)
    with pytest.raises(AssertionError):
        check()
