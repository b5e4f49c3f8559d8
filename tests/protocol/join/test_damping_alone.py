"""The evictions that flap damping counts, with a probe interval of 2 s."""

from random import Random

import pytest

from rapid.protocol.join.damping import Damping
from rapid.protocol.messages import ProbeAck
from rapid.settings import Settings
from tests.protocol.builders import configuration, new_context
from tests.protocol.harness import at
from tests.protocol.situations import HERE, OTHER


@pytest.fixture
def context():
    context = new_context(at(9), Settings.lan(probe_interval=2.0), Random(1), {})
    context.install(configuration(6))
    return context


@pytest.fixture
def damping(context):
    return Damping(context)


def evict(damping, stay=1.0):
    """Return the period of the probation after this stay, or 0."""
    damping.on_entered(100.0)
    damping.on_member_heard(100.0 + stay)
    probation = damping.on_evicted()
    return probation.remaining if probation else 0


def tell(damping, number, *, size=6, troubled=True, **fields):
    damping.on_ack(
        ProbeAck(at(number), OTHER, 1, HERE, 1, 0, size, sender_network_is_troubled=troubled, **fields)
    )


@pytest.mark.parametrize(
    ("stay", "periods"), [(1, [0, 0, 60, 90]), (98, [0, 0, 147]), (100, [0, 0, 0, 0, 150]), (300, [0] * 6)]
)
def test_longer_stays_are_damped_later_or_never(damping, stay, periods):
    assert [evict(damping, stay) for _ in periods] == periods


@pytest.mark.parametrize(("paused_at", "period"), [(81.0, 60), (81.5, 0)])
def test_a_pause_excuses_an_eviction_for_ten_intervals(damping, paused_at, period):
    damping.on_paused(paused_at)
    assert [evict(damping) for _ in range(3)] == [0, 0, period]


def test_noise_is_remembered_for_sixty_intervals(context, damping, monkeypatch):
    monkeypatch.setattr(type(context.delays.links), "is_degraded", lambda *_: True)
    damping.follow_network(10.0)
    assert [damping.is_troubled(now) for now in (129.5, 130.0)] == [True, False]


def test_only_the_second_eviction_has_a_longer_pause(context, damping, monkeypatch):
    monkeypatch.setattr(context.rng, "random", lambda: 0.25)
    for backoffs in (0.75, 3.0, 0.75):
        evict(damping)
        assert damping.draw_pause() == pytest.approx(backoffs * context.settings.join_backoff)


@pytest.mark.parametrize(
    ("troubled", "asked", "is_pardoned"), [(1, 1, False), (2, 3, True), (3, 6, False), (4, 6, True)]
)
def test_a_pardon_needs_a_majority_of_at_least_two(damping, troubled, asked, is_pardoned):
    for number in range(asked):
        tell(damping, number, troubled=number < troubled)
    assert damping.pardon() is is_pardoned


@pytest.mark.parametrize(("number", "fields"), [(8, {}), (1, {"size": 0}), (1, {"quorum_lost": True})])
def test_only_known_members_with_a_quorum_can_blame_the_network(damping, number, fields):
    tell(damping, 0)
    tell(damping, number, **fields)
    assert not damping.pardon()


def test_a_pardon_for_the_eviction_of_an_earlier_process_changes_nothing(damping):
    tell(damping, 0)
    tell(damping, 1)
    assert damping.pardon()
    assert [evict(damping) for _ in range(3)] == [0, 0, 60]
