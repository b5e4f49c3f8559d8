"""One call injects random faults, and a failure is reported with the fewest of them."""

import asyncio
import re
from itertools import combinations, count
from math import inf
from pathlib import Path

import pytest

import rapid
from rapid.testing import Fault, VirtualNetwork, virtual
from rapid.testing.nemesis import KINDS
from tests.support.markers import SLOW, verify_except


def read_report(error):
    """Return the faults of a report, as Python reads its lines when a user pastes them."""
    lines = error.__notes__[-1].partition("inject_faults():")[2]
    return eval(f"dict({lines})", {"rapid": rapid})["faults"]


@pytest.mark.slow
def test_faults_of_all_kinds_overlap_repeat_and_end() -> None:
    async def main(network, **options):
        await network.start(5)
        struck = await network.inject_faults(
            60, kinds=dict.fromkeys(KINDS, 1), intensity=3, longest=6, **options
        )
        assert {one.view.size for one in network.members} == {5}
        assert all(one.ended < inf for one in network.faults)
        assert any(a.began < b.began < a.ended for a, b in combinations(network.faults, 2))
        return struck, network.digest

    struck, digest = VirtualNetwork(seed=1).run(main)
    assert {fault.kind for fault in struck} == set(KINDS)
    assert VirtualNetwork(seed=1).run(lambda network: main(network, faults=struck)) == (struck, digest)


@pytest.mark.first_case
@pytest.mark.parametrize("keep_quorum", [pytest.param(True, marks=SLOW), False])
@virtual(seeds=2)
async def test_a_majority_stays_ready_only_if_the_quorum_is_kept(network, keep_quorum) -> None:
    members, fewest = await network.start(3), 3
    kinds = ["crash", "power_off", "partition", "cut", "restart"]
    faults = asyncio.create_task(network.inject_faults(40, kinds=kinds, intensity=3, keep_quorum=keep_quorum))
    while not faults.done():
        statuses = map(network.status, members)
        fewest = min(fewest, sum(status is not None and status.is_ready for status in statuses))
        await asyncio.sleep(0.1)
    assert len(faults.result()) >= 3
    assert fewest == 2 if keep_quorum else fewest < 2


@virtual
async def test_the_user_chooses_victims_and_adds_kinds(network) -> None:
    *_, c = await network.start(3)
    victims = []

    async def upgrade(address, seconds):
        victims.append(address)

    struck = await network.inject_faults(20, kinds=[upgrade, "jump"], members=[c], longest=3)
    assert {(fault.kind, fault.hosts) for fault in struck} == {("upgrade", "m3"), ("jump", "m3")}
    assert set(victims) == {str(c.endpoint)}


@virtual
async def test_a_cluster_that_does_not_recover_fails_the_call(network) -> None:
    *_, c = await network.start(3, rejoin=True)
    network.isolate(c)
    with pytest.raises(rapid.WaitTimeout, match=r"within 20 s: .*m3 .*not ready"):
        await network.inject_faults(20, kinds=["jump"], recovery=20)


@virtual
async def test_a_cluster_has_recovered_although_its_views_keep_changing(network) -> None:
    async def update(member):
        for number in count():
            await member.update(metadata={"number": str(number)})

    a, *_ = await network.start(3)
    network.link(latency=(0.01, 0.04))
    network.spawn(a, update(a))
    await network.inject_faults(5, kinds=["jump"], recovery=20)
    assert network.now < 15


@virtual
async def test_a_member_that_misses_a_view_has_not_recovered(network) -> None:
    a, _, c = await network.start(3, settings=rapid.Settings.lan(probe_interval=60))
    network.isolate(c)
    await a.update(metadata={"new": "yes"})
    with pytest.raises(rapid.WaitTimeout, match="not recovered within 5 s: m3 is behind"):
        await network.inject_faults(1, kinds=["jump"], recovery=5)


@pytest.mark.parametrize(("kind", "at"), [("crash", 1), ("restart", 2.99)])
@virtual
async def test_a_cancellation_ends_all_faults(network, kind, at) -> None:
    await network.start(3)
    faults = [Fault(kind, "m2", at=at, seconds=50), Fault("crash", "m3", at=4, seconds=50)]
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(network.inject_faults(60, faults=faults), 3)
    await asyncio.sleep(10)
    assert [one.view.size for one in network.members] == [3, 3, 3]


async def fail_at_a_pause_after_a_jump(network, **options):
    await network.start(3)
    await network.inject_faults(12, kinds=["jump", "block", "drift", "suspend"], longest=3, **options)
    kinds = [fault.kind for fault in network.faults]
    assert kinds, "another failure, which a smaller run must not be mistaken for"
    assert not ("jump" in kinds and "suspend" in kinds[kinds.index("jump") :])


@pytest.mark.slow
def test_a_failure_is_shrunk_to_lines_that_repeat_it() -> None:
    with pytest.raises(AssertionError) as failure:
        VirtualNetwork().run(fail_at_a_pause_after_a_jump)
    faults = read_report(failure.value)
    assert [fault.kind for fault in faults] == ["jump", "suspend"]
    assert "block" not in failure.value.__notes__[0]
    with pytest.raises(AssertionError) as again:
        VirtualNetwork(shrink=False).run(lambda network: fail_at_a_pause_after_a_jump(network, faults=faults))
    assert again.value.__notes__ == failure.value.__notes__[:1]


@pytest.mark.parametrize(("has_state", "verdict"), [(False, "without any of its"), (True, "were not shrunk")])
def test_the_report_says_when_faults_are_not_the_cause_or_a_run_does_not_repeat(has_state, verdict) -> None:
    runs = count()

    async def main(network):
        await network.start(3)
        await network.inject_faults(3, kinds=["jump"])
        network.note(f"run {has_state and next(runs)}")
        pytest.fail("mine")

    with pytest.raises(pytest.fail.Exception) as failure:
        VirtualNetwork().run(main)
    assert verdict in failure.value.__notes__[-1]


@virtual
async def test_mistakes_are_named(network) -> None:
    with pytest.raises(rapid.SettingsError, match="no member"):
        await network.inject_faults(1)
    await network.start(2)
    for options, named in [
        ({}, "keep_quorum=False"),
        ({"kinds": ["crahs"]}, "unknown kind 'crahs'"),
        ({"kinds": []}, "at least one kind"),
        ({"kinds": [lambda *_: None]}, "a name of its own"),
        ({"intensity": 0}, "intensity"),
        ({"intensity": 1e9}, "intensity"),
        ({"keep_quorum": "no"}, "keep_quorum"),
        ({"faults": ["crash"]}, "expected a list of rapid.testing.Fault"),
        ({"faults": [Fault("crash", "m9", at=0, seconds=1)]}, "no host m9"),
        ({"faults": [Fault("loss", None, at=0, seconds=1)]}, "needs an amount"),
        ({"faults": [Fault("crash", "m1", at=7, seconds=1)]}, "begins after"),
    ]:
        with pytest.raises(rapid.SettingsError, match=named):
            await network.inject_faults(5, **options)
    with pytest.raises(rapid.SettingsError, match="a fraction"):
        network.link(loss=5)


# the manual's service

PLANTED = {
    "state is not saved": ("self.counts[shard] = count", "pass"),
    "no missed": (", missed=cache.clear", ""),
    "no fence": ("if fence != self.fences[shard]:", "if False:"),
}


def read_manual(old="", new=""):
    source = (Path(__file__).parents[2] / "examples/tickets.py").read_text(encoding="utf-8")
    service, test = re.split(r"(?=@rapid\.testing\.virtual)", source.rpartition('"""')[2])
    assert old in service
    assert len(test.splitlines()) <= 25
    exec(compile(service.replace(old, new) + test, "manual", "exec", dont_inherit=True), names := {})
    return names["test_the_service_survives_faults"].__wrapped__


def find_failures(test, seeds):
    for seed in seeds:
        try:
            VirtualNetwork(seed=seed, strict=True, shrink=False).run(test)
        except AssertionError:
            yield seed


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 25), marks=pytest.mark.verify)], ids=str)
def test_the_service_of_the_manual_is_right(seeds) -> None:
    assert not list(find_failures(read_manual(), seeds))


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("bug", verify_except(PLANTED, "state is not saved"))
def test_a_bug_in_that_service_is_found_in_50_seeds_and_shrunk_to_three_faults(bug) -> None:
    test = read_manual(*PLANTED[bug])
    seed = next(find_failures(test, range(50)))
    with pytest.raises(AssertionError) as failure:
        VirtualNetwork(seed=seed, strict=True).run(test)
    print(failure.value.__notes__[-1])
    assert 1 <= len(read_report(failure.value)) <= 3
    VirtualNetwork(seed=seed, strict=True).run(read_manual())


async def damp(network):
    """Return a member that has just been evicted for the third time, and whose links work."""
    *_, victim = await network.start(4)
    for _ in range(3):
        await network.until(lambda: victim.status.is_ready)
        with network.isolate(victim):
            await asyncio.sleep(12)
        await network.until(lambda: victim.status.state is rapid.MemberState.EVICTED)
    return victim


@virtual
async def test_the_recovery_allows_for_flap_damping(network) -> None:
    victim = await damp(network)
    await network.inject_faults(1, faults=[], recovery=15)
    assert victim.stats["rejoins_damped"] == 1


@virtual
async def test_a_wait_allows_for_flap_damping_but_still_ends(network) -> None:
    victim = await damp(network)
    await network.until(lambda: victim.status.is_ready, 15)
    assert victim.stats["rejoins_damped"] == 1
    began = network.now
    with pytest.raises(rapid.WaitTimeout):
        await network.until(lambda: False, 2)
    assert network.now < began + 3
