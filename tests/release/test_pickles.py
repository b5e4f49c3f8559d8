"""Values that a release pickled load, and values convert to JSON as they did in 0.1.0."""

import base64
import copy
import dataclasses
import json
import pickle
import shutil
from pathlib import Path

import pytest
from fastapi.encoders import jsonable_encoder

import rapid
from tests.support.processes import run_python

from .records import RECORDED, find_records
from .write_pickles import collect_live_values, describe

PICKLES = {release: json.loads(file.read_text()) for release, file in find_records("pickles.json").items()}
RENAMED_STATES = {"member": "healthy", "quorum lost": "quorum_lost"}


def load(release, name):
    return pickle.loads(base64.b64decode(PICKLES[release][name]["pickle"]))


def list_since(first):
    return list(PICKLES)[list(PICKLES).index(first) :]


def test_each_release_has_pickles():
    assert set(PICKLES) == {folder.name for folder in RECORDED.iterdir()}


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("release", PICKLES)
def test_a_pickle_of_a_release_loads_whole(release):
    for name, entry in PICKLES[release].items():
        value, expected = load(release, name), entry["value"]
        if name.startswith("State."):
            expected = RENAMED_STATES.get(expected, expected)
        assert describe(value, expected) == expected, name
        # the fields that were added since are there too
        assert describe(pickle.loads(pickle.dumps(value))) == describe(value), name


@pytest.mark.parametrize("release", list_since("0.6.0"))
def test_pickled_settings_equal_those_that_the_same_call_makes_today(release):
    assert load(release, "Settings") == rapid.Settings.local(join_timeout=77.0, queue_limit=12345678)


def test_a_pickle_loads_in_a_process_that_has_not_imported_the_library():
    program = "import base64, pickle, sys; print(pickle.loads(base64.b64decode(sys.argv[1])).version)"
    done = run_python("-W", "error", "-c", program, PICKLES["0.1.0"]["FencingToken"]["pickle"])
    assert done.stdout == "7\n"


@pytest.mark.parametrize("release", list_since("0.3.0"))
def test_a_pickled_lock_token_keeps_its_order_and_its_bytes(release):
    token = load(release, "LockToken")
    assert type(token) is rapid.LockToken
    assert str(token) == load(release, "LockStatus").token
    assert rapid.LockToken.from_bytes(bytes(token)) == token
    assert token < rapid.LockToken(token.cluster_id, token.version, token.serial + 1)


@pytest.mark.parametrize("release", list_since("0.2.0"))
def test_a_pickled_view_keeps_its_offers_and_values(release):
    view = load(release, "View")
    for each in (view, copy.deepcopy(view), dataclasses.replace(view, version=99)):
        assert each.follows_offers
        assert each.offering("shards").size == 1
        assert [value.revision > 0 for value in each.agreed_values] == [True]
    older = load("0.1.0", "View")
    assert older.offering("shards") == older


def test_a_pickled_view_keeps_its_level_and_its_sick_member():
    view = load("0.5.0", "sick View")
    assert view.level == 6
    assert view.members[0].sick
    assert not load("0.5.0", "View").members[0].sick


async def test_a_pickled_reader_of_placements_reads(tmp_path, monkeypatch):
    shutil.copy(RECORDED / "0.1.0" / "placement.sqlite", tmp_path)
    monkeypatch.chdir(tmp_path)
    placed = json.loads((RECORDED / "0.1.0" / "stored.json").read_text())["placement.sqlite"][-1]
    view = rapid.View(placed["view"]["cluster_id"], placed["view"]["version"], "", ())
    for release in list_since("0.1.0"):
        assert await load(release, "Placed")(view) == placed["owners"]


async def test_values_convert_to_json_while_blocks_run_and_values_are_stored():
    values = await collect_live_values()
    view = values["View"]
    assert view.offers
    assert view.agreed_values
    assert list(dataclasses.asdict(view)) == list(PICKLES["0.1.0"]["View"]["value"])
    assert rapid.View(*(getattr(view, field.name) for field in dataclasses.fields(view))) == view
    for value in (view.token, *filter(dataclasses.is_dataclass, values.values())):
        assert json.loads(json.dumps(dataclasses.asdict(value), default=str))
    for name in ("View", "ViewChange", "ViewGap", "MemberStatus"):
        assert json.dumps(jsonable_encoder(values[name], custom_encoder={bytes: bytes.hex}))


def test_each_module_that_has_moved_is_found_at_its_former_path():
    program = (
        "import importlib, rapid\n"
        "for former, present in rapid._deprecated.moved.MODULES.items():\n"
        "    old, new = vars(importlib.import_module(former)), vars(importlib.import_module(present))\n"
        "    assert all(old[name] is new[name] for name in new if name[0] != '_' and name in old), former\n"
        "from rapid.studies.costs import Meter\n"
        "from rapid.work.schedule import schedule\n"
        "assert schedule is rapid.schedule"
    )
    run_python("-W", "error", "-c", program)


def test_a_module_that_has_moved_still_runs_as_a_program():
    # without its argument, the guard fails in its own main function
    done = run_python("-m", "rapid.command.guard", check=False)
    assert str(Path("agent", "command", "guard.py")) in done.stderr
    assert "IndexError" in done.stderr
