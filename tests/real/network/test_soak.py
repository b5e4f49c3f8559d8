"""The soak finds a leak of each kind, and takes no pool or passing peak for one."""

import re

import pytest

from . import soak, soak_worker
from .nemesis import report

USUAL = {"kB": 80_000, "descriptors": 30, "threads": 6, "threads in pools": 5}
LEAKING = f"""
import os, runpy, threading, time

def leak(kept):
    while not time.sleep(1):
        kept += [os.urandom(400_000), os.dup(2)]
        threading.Thread(target=threading.Event().wait, daemon=True).start()

threading.Thread(target=leak, args=[[]], daemon=True).start()
runpy.run_path({soak_worker.__file__!r}, run_name="__main__")
"""


@pytest.mark.parametrize(
    ("name", "added", "is_leak"),
    [
        pytest.param("kB", lambda t: 20 * t, True, id="20 kB a second"),
        pytest.param("descriptors", lambda t: t // 50, True, id="a descriptor in 50 s"),
        pytest.param("threads", lambda t: t > 400, True, id="one thread"),
        pytest.param("threads in pools", lambda t: t // 30, True, id="a pool that keeps growing"),
        pytest.param("kB", lambda t: 100 * min(t, 200), False, id="caches fill"),
        pytest.param("descriptors", lambda t: t > 400, False, id="one more connection"),
        pytest.param("descriptors", lambda t: 50 * (t > 550), False, id="a peak"),
        pytest.param("threads in pools", lambda t: 3 * (t > 400), False, id="a pool adapts"),
    ],
)
def test_only_a_leak_counts_as_growth_in_ten_minutes(name, added, is_leak):
    entries = [
        {"kind": "usage", "process": process, **USUAL, name: USUAL[name] + added(t) * (process == 0)}
        for process in range(soak.LASTING)
        for t in range(600)
    ]
    assert [problem.endswith(name) for problem in soak.find_problems(entries)] == [True] * is_leak


@pytest.mark.network
@pytest.mark.timeout(900)
def test_planted_leaks_are_the_only_problems_of_a_short_soak(rights, tmp_path, monkeypatch):
    (program := tmp_path / "leaking.py").write_text(LEAKING)
    monkeypatch.setattr(soak.Soak, "program", program)
    soak.run(seed=1, seconds=60, folder=(logs := tmp_path / "logs"), members=5, listed=None)
    assert not report(logs, soak.find_problems)
    problems = re.sub(r"(?m)^\S+ grew from \S+ to \S+ ", "", (logs / "problems.txt").read_text())
    assert problems.split() == ["kB", "descriptors", "threads"] * soak.LASTING
