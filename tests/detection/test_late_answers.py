"""Late answers of most subjects show an overloaded machine, which more probes would only make worse."""

import pytest

from .monitor_harness import Bench


def answer_late(bench, slow, delay, seconds):
    """Have the slow subjects answer every probe after a delay. Return the times of their probes."""
    for endpoint in slow:
        bench.subjects[endpoint].silent_from = bench.now
    known, probed, on_the_way = {}, [], []
    end = bench.now + seconds
    while bench.now < end:
        bench.run(0.05)
        for endpoint in slow:
            edge = bench.edge(endpoint)
            if known.setdefault(endpoint, edge.sequence) != edge.sequence:
                known[endpoint] = edge.sequence
                probed.append(edge.sent_at)
                on_the_way.append((edge.sent_at + delay, endpoint, edge.subject.node_id, edge.sequence))
        while on_the_way and on_the_way[0][0] <= bench.now:
            bench.monitor.on_answered(*on_the_way.pop(0)[1:], bench.now)
    return probed


@pytest.mark.parametrize("delay", [0.8, 1.5, 2.5])
def test_when_all_answers_are_late_nobody_is_blamed_and_probes_become_rarer(delay):
    bench = Bench(size=12)
    bench.run(20.0)
    probed = answer_late(bench, list(bench.subjects), delay, 60.0)
    assert bench.verdicts == {}
    assert len(probed) < 30 * len(bench.subjects)


def test_a_minority_of_late_subjects_is_still_found_faulty():
    bench = Bench(size=12)
    bench.run(20.0)
    slow = list(bench.subjects)[: len(bench.subjects) // 2]
    answer_late(bench, slow, 1.5, 6.0)
    assert set(bench.verdicts) == set(slow)


def test_a_silent_subject_takes_bounded_memory():
    bench = Bench()
    bench.subjects[bench.one].silent_from = 0.0
    bench.run(60.0)
    assert len(bench.edge(bench.one).unanswered) == 4


def test_subjects_that_fall_silent_after_late_answers_are_found_faulty():
    bench = Bench(size=12)
    bench.run(20.0)
    answer_late(bench, list(bench.subjects), 1.5, 20.0)
    bench.run(24.0)  # after late answers from all, only a long silence counts
    assert set(bench.verdicts) == set(bench.subjects)
