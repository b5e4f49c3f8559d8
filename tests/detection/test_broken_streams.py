"""A stream that fails without a refusal causes another probe, and does not count as a failed one."""

import pytest

from tests.detection.monitor_harness import Bench, at


def break_stream(bench, endpoint):
    """Return the number of probes that the failure causes at once."""
    before = len(bench.probes)
    bench.follow(bench.monitor.on_broken(endpoint, bench.now))
    bench.run(0.01)
    return len(bench.probes) - before


def await_probe(bench):
    sequence = bench.edge(bench.one).sequence
    bench.until(lambda: bench.edge(bench.one).sequence != sequence)


@pytest.mark.parametrize("is_in_flight", [False, True])
def test_a_killed_subject_is_found_without_a_timeout(is_in_flight):
    bench = Bench()
    bench.run(10.0)
    bench.subjects[bench.one].silent_from = 10.0 if is_in_flight else 99.0
    await_probe(bench)
    bench.run(0.11)
    bench.subjects[bench.one].refuses_from = bench.now
    assert break_stream(bench, bench.one)
    assert bench.until_verdict(bench.one) < 0.35


def test_each_probe_is_repeated_once_until_its_subject_is_faulty():
    bench = Bench()
    bench.run(2.0)
    bench.subjects[bench.one].silent_from = 2.0
    for _ in range(2):
        await_probe(bench)
        assert [break_stream(bench, one) for one in (bench.one, bench.one, at(99))] == [1, 0, 0]
        bench.run(0.7)
        assert break_stream(bench, bench.one) == 0
    bench.until_verdict(bench.one)
    await_probe(bench)
    assert break_stream(bench, bench.one) == 0


def test_the_very_first_probe_is_repeated_too():
    bench = Bench()
    for subject in bench.subjects.values():
        subject.silent_from = 0.0
    bench.until(lambda: bench.probes)
    first = next(endpoint for endpoint, edge in bench.monitor.edges.items() if edge.sequence == 1)
    assert len(bench.monitor.on_broken(first, bench.now)) == 1
