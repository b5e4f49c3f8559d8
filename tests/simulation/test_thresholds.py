"""Small worlds lower the protocol's thresholds, and so take the paths of large clusters."""

import ast
from itertools import count, islice
from pathlib import Path
from random import Random

import pytest

import rapid
from rapid.protocol.epoch import crowd
from rapid.protocol.epoch.proposer import Proposer
from rapid.simulation.random_worlds.by_seed import kind_of
from rapid.simulation.random_worlds.random_faults import RandomFaults
from rapid.simulation.random_worlds.thresholds import THRESHOLDS, lower_thresholds

ROOT = Path(rapid.__file__).parents[1]


def read_values():
    return [getattr(module, one.name) for one in THRESHOLDS for module in one.modules]


def test_each_threshold_is_lowered_in_some_world_and_restored_after_an_error():
    usual, lowest = read_values(), read_values()
    for seed in range(20):
        with pytest.raises(KeyError), lower_thresholds(Random(seed)):  # noqa: PT012 - the error ends the context
            lowest = list(map(min, lowest, read_values(), strict=True))
            raise KeyError
        assert read_values() == usual
    assert all(low < value for low, value in zip(lowest, usual, strict=True))


@pytest.mark.slow
def test_no_module_keeps_a_copy_of_a_threshold():
    importers = {(one.modules[0].__name__, one.name): {*one.modules[1:]} for one in THRESHOLDS}
    for path in (ROOT / "rapid").rglob("*.py"):
        if any(name in (text := path.read_text()) for _, name in importers):
            for node in ast.walk(ast.parse(text)):
                for name in node.names if isinstance(node, ast.ImportFrom) else ():
                    listed = importers.get((node.module, name.name))
                    assert listed is None or path in {Path(one.__file__) for one in listed}, (path, name.name)


def test_a_small_world_admits_a_crowd(monkeypatch):
    follow, crowds = Proposer.on_proposals, []
    monkeypatch.setattr(Proposer, "on_proposals", lambda self: crowds.append(follow(self)) or crowds[-1])
    worlds = (RandomFaults(seed) for seed in count() if kind_of(seed) is RandomFaults)
    for world in islice((one for one in worlds if one.is_shrunk and one.size <= 10), 20):
        assert world.run().problem is None
        if any(crowds):
            break
    assert 0 < max(map(len, crowds)) < crowd.CROWD
