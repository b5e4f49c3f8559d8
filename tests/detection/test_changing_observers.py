"""The monitor detects a failure during a stream of joins and leaves."""

import pytest

from rapid.detection.monitor import KEPT_FOR
from rapid.overlay.cut import Cut

from .monitor_harness import LAN, Bench, Subject, at, member


@pytest.mark.parametrize("keeps", [True, False])
def test_a_voter_probes_its_former_subjects_for_a_while(keeps):
    bench = Bench(size=30)
    bench.run(10.0)
    larger = bench.configuration.apply(Cut.of((), [member(number) for number in range(100, 130)]))
    former = set(bench.subjects) - set(larger.subjects(at(0)))
    assert former
    bench.monitor.configure(larger, at(0), bench.now, keeps=keeps)
    assert {one for one, edge in bench.monitor.edges.items() if not edge.rings} == (
        former if keeps else set()
    )
    bench.subjects |= {one: Subject() for one in larger.subjects(at(0))}
    bench.configuration = larger
    bench.run((KEPT_FOR + 2) * LAN.probe_interval)
    assert set(bench.monitor.edges) == set(larger.subjects(at(0)))


@pytest.mark.parametrize("excuse", [None, "not asked", "has answered", "lacks sockets", "is busy"])
def test_an_asked_observer_confirms_a_report_after_one_miss(excuse):
    bench = Bench()
    bench.run(1.5 if excuse == "has answered" else 0.0)
    bench.subjects[bench.one].silent_from = bench.now
    bench.monitor.check(bench.one, bench.now, is_asked=excuse != "not asked")
    if excuse == "lacks sockets":
        bench.monitor.on_exhausted(bench.one)
    if excuse == "is busy":
        bench.delays.on_timer(-0.2, 0.0)
    bench.run(2.0)
    assert (bench.one in bench.verdicts) is (excuse is None)


def test_a_new_subject_is_not_blamed_while_its_observer_lacks_a_socket():
    bench = Bench()
    edge = bench.edge(bench.one)
    allowed, edge.misses_allowed, edge.is_accused = edge.misses_allowed, 1, True
    for endpoint in at(999), bench.one:
        bench.monitor.on_exhausted(endpoint)
    assert (edge.misses_allowed, edge.is_accused) == (allowed, False)
