"""A few of the worlds of ``make worlds-status``, and bugs that they must catch."""

import pytest

from rapid._member.transport.reachability import Outages
from rapid._tools.agent.diagnosis import connections
from tests.support.markers import slow_except
from tests.virtual.diagnosis import faulty, planned


@pytest.mark.parametrize("seed", slow_except(range(3), 2))
def test_planned_steps_give_no_finding(seed):
    verdict = planned.run_seed(seed)
    assert (verdict.mistakes, verdict.printed, verdict.runs > 0) == ([], [], True)


def test_only_slow_joins_are_reported_if_all_replicas_are_replaced_at_once(monkeypatch):
    async def replace_all(service):
        replicas = len(service.pods)
        service.scale(0)
        service.scale(replicas)

    for name in ("roll_out", "drain", "recreate", "autoscale"):
        monkeypatch.setattr(planned.events, name, replace_all)
    verdict = planned.run_seed(6)
    assert (verdict.kind, verdict.mistakes, verdict.printed) == ("deploy beside a cluster that ends", [], [])


@pytest.mark.slow
@pytest.mark.parametrize("kind", faulty.KINDS)
def test_a_lasting_fault_is_named(kind):
    assert faulty.run_seed(faulty.KINDS.index(kind)).mistakes == []


@pytest.mark.slow
def test_a_planned_stop_that_is_taken_for_a_crash_is_caught(monkeypatch):
    monkeypatch.setattr(Outages, "take_stop", lambda *_: False)
    assert any(planned.run_seed(seed).mistakes for seed in range(2, 30, 3))


def test_an_overlooked_link_is_caught(monkeypatch):
    monkeypatch.setattr(connections, "find_broken_links", lambda _: [])
    seeds = range(faulty.KINDS.index("cut_link"), 100, len(faulty.KINDS))
    assert any(faulty.run_seed(seed).mistakes for seed in seeds)
