"""The meter tells a wait for the GIL from a pause by the thread's wake-ups."""

import sys
from types import SimpleNamespace

import pytest

pytestmark = pytest.mark.linux


def read(monkeypatch, *, late, wakeups, worked=0.0, write=None):
    """Return the stalls of a timer of one second that fires so late, as (seconds, is_gil)."""
    from rapid._member.process.gil import meter  # it needs Linux

    usage = SimpleNamespace(ru_nvcsw=0, ru_utime=0.0, ru_stime=0.0)
    monkeypatch.setattr(meter, "monotonic", lambda: 0.0)
    monkeypatch.setattr(
        meter, "resource", SimpleNamespace(RUSAGE_THREAD=1, RUSAGE_SELF=0, getrusage=lambda _: usage)
    )
    monkeypatch.setattr(sys, "getswitchinterval", lambda: 0.005)
    found = meter.Meter()
    usage = SimpleNamespace(ru_nvcsw=1 + wakeups, ru_utime=worked, ru_stime=0.0)
    if write is not None and found.skip_write(1.0 + late, **write):
        found.read(1.0 + late, 0.0, 0.0, 0.0)
        return list(found.stalls) or "disk"
    found.read(1.0 + late, 0.0, 1.0, 1.0)
    return [(round(seconds), is_gil) for _, seconds, is_gil in found.stalls]


@pytest.mark.parametrize("wakeups", [3900, 1500], ids=["quiet machine", "loaded machine"])
def test_a_long_call_is_one_wait(monkeypatch, wakeups):
    assert read(monkeypatch, late=20, wakeups=wakeups) == [(20, True)]


def test_a_suspension_has_no_wake_ups(monkeypatch):
    assert read(monkeypatch, late=20, wakeups=1) == [(20, False)]


@pytest.mark.parametrize(
    ("wakeups", "stalls"),
    [(15, "disk"), (3900, [(20, True)]), (1500, [(20, True)])],
    ids=["disk", "GIL", "loaded machine"],
)
def test_a_write_is_left_out_unless_it_has_waited_for_the_gil(monkeypatch, wakeups, stalls):
    assert read(monkeypatch, late=20, wakeups=wakeups, write={}) == stalls


@pytest.mark.parametrize("is_starved", [False, True])
def test_beside_a_busy_application_no_wake_up_is_put_down_to_the_disk(monkeypatch, is_starved):
    found = read(monkeypatch, late=-0.65, wakeups=20, write={"is_starved": is_starved})  # a write of 0.35 s
    assert (found != "disk") is is_starved


def test_own_work_is_no_stall(monkeypatch):
    assert read(monkeypatch, late=2, wakeups=20, worked=2.0) == []
