"""A witness with a cache doubles the default ``join_timeout``, but never one that the application gave."""

from copy import deepcopy
from dataclasses import asdict, replace

import pytest

from rapid import Settings
from rapid.protocol.options import NodeOptions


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
def test_only_the_default_is_doubled(settings, seconds):
    assert NodeOptions(settings=settings, witness_wait=5.0).first_join_timeout == seconds
    assert NodeOptions(settings=settings).first_join_timeout == settings.join_timeout
    assert type(settings.join_timeout) in (int, float)  # or YAML's safe_dump refuses it
