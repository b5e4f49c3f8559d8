"""A witness with a cache doubles the default ``join_timeout``, but never one that the application gave."""

import pickle
from copy import copy, deepcopy
from dataclasses import asdict, replace

import pytest

from rapid import Settings
from rapid.protocol.options import NodeOptions
from rapid.settings import is_given


def repickle(settings):
    return pickle.loads(pickle.dumps(settings))


copied = pytest.mark.parametrize(
    "duplicate", [lambda it: it, copy, deepcopy, repickle, lambda it: repickle(replace(repickle(it), k=11))]
)


@pytest.mark.parametrize(
    ("settings", "seconds"),
    [
        (Settings(), 60),
        (Settings.lan(lease=3), 60),
        (replace(Settings.lan(), lease=3), 60),
        (deepcopy(Settings.lan()), 60),
        (Settings(**asdict(Settings.lan())), 60),
        (Settings(join_timeout=30), 30),
        (Settings(join_timeout="30s"), 30),
        (replace(Settings.lan(), join_timeout=30.0), 30),
        (Settings.wan(), 120),
    ],
)
@copied
def test_only_the_default_is_doubled(settings, seconds, duplicate):
    settings = duplicate(settings)
    assert NodeOptions(settings=settings, witness_wait=5.0).first_join_timeout == seconds
    assert NodeOptions(settings=settings).first_join_timeout == settings.join_timeout
    assert type(settings.join_timeout) in (int, float)  # or YAML's safe_dump refuses it


@copied
@pytest.mark.parametrize("preset", [Settings.lan, Settings.wan, Settings.local])
def test_a_copy_knows_which_times_were_given(preset, duplicate):
    settings = duplicate(preset(leave_timeout=f"{preset().leave_timeout}s"))
    assert replace(settings, k=10) == preset()
    assert (is_given(settings, "leave_timeout"), is_given(settings, "exit_timeout")) == (True, False)
