"""Members that know a common instant probe together, and detection does not depend on that instant."""

from collections import Counter
from itertools import pairwise

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId

from .monitor_harness import LAN, SLACK, Bench, at, member

ORIGIN = -1_800_000_000.25


def ticks(bench: Bench) -> tuple[float, ...]:
    """Return the times at which an idle member probes within one period of its stable subjects."""
    bench.run(12.0)
    return tuple(sorted({round(when, 3) for when, _ in bench.probes if 10.0 < when <= 12.0}))


def test_a_small_cluster_probes_at_one_tick() -> None:
    assert {ticks(Bench(size=20, seed=seed, tick_origin=ORIGIN)) for seed in range(20)} == {(11.75,)}


def test_members_without_an_origin_probe_at_their_own_ticks() -> None:
    assert len({ticks(Bench(size=20, seed=seed)) for seed in range(20)}) == 20


def test_a_large_cluster_spreads_its_probes_over_the_period() -> None:
    groups = Counter(ticks(Bench(size=200, seed=seed, tick_origin=ORIGIN)) for seed in range(40))
    assert groups.keys() == {(10.25,), (10.75,), (11.25,), (11.75,)}


@pytest.mark.parametrize("origin", [None, 0.0, ORIGIN, 0.999, 1e12])
@pytest.mark.parametrize("silent_from", [10.0, 10.5, 11.0, 11.5])
def test_any_origin_detects_silence_within_the_documented_time(
    origin: float | None, silent_from: float
) -> None:
    bench = Bench(tick_origin=origin)
    bench.run(silent_from)
    bench.subjects[bench.one].silent_from = bench.now
    assert 3.2 - SLACK <= bench.until_verdict(bench.one) <= 5.2 + SLACK
    assert bench.verdicts.keys() == {bench.one}


@pytest.mark.parametrize("seed", range(6))
def test_a_change_of_group_delays_a_probe_by_less_than_half_an_interval(seed: int) -> None:
    bench = Bench(size=130, seed=seed, tick_origin=ORIGIN)
    bench.run(10.0)
    others = (member(n) for n in range(1, 130) if at(n) not in bench.subjects)
    staying = [member(0), *(edge.subject for edge in bench.monitor.edges.values()), next(others)]
    smaller = Configuration.of(ClusterId(bytes(16)), 2, staying, LAN.k)
    bench.monitor.configure(smaller, at(0), bench.now)
    bench.subjects |= dict.fromkeys(bench.monitor.edges, bench.subjects[bench.one])
    bench.run(10.0)
    gaps = [b - a for subject in bench.monitor.edges for a, b in pairwise(bench.sent(subject))]
    assert max(gaps) <= 2.5 * LAN.probe_interval + SLACK
    assert not bench.verdicts
