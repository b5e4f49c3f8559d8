"""Equal settings give equal timeouts, and a witness with a cache adds its wait to that of the first join."""

import json
import pickle
from dataclasses import asdict

import pytest

from rapid import Settings
from rapid._member.runtime.leave_budget import Budget
from rapid.protocol.leave_procedure import longest_leave
from rapid.protocol.options import NodeOptions


@pytest.mark.parametrize(("is_current", "seconds"), [(False, 30 + 14), (True, 30)])
def test_a_witness_with_a_cache_adds_its_wait(is_current, seconds):
    assert NodeOptions(witness_wait=14.0, witness_is_current=is_current).first_join_timeout == seconds
    assert NodeOptions().first_join_timeout == 30


@pytest.mark.parametrize("preset", [Settings.lan, Settings.wan, Settings.local])
def test_equal_settings_give_equal_timeouts(preset):
    def list_timeouts(settings):
        assert settings == preset()
        joining = NodeOptions(settings=settings, witness_wait=5.0).first_join_timeout
        return joining, longest_leave(settings), Budget.for_exit(settings, longest_leave(settings))

    rebuilt = Settings(**json.loads(json.dumps(asdict(preset()))))
    assert (
        list_timeouts(rebuilt)
        == list_timeouts(pickle.loads(pickle.dumps(preset())))
        == list_timeouts(preset())
    )
