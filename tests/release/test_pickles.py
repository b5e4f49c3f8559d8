"""Values that a release pickled load, the last release loads today's, and values convert to JSON."""

import base64
import copy
import dataclasses
import json
import pickle
import shutil
from decimal import Decimal

import pytest
from fastapi.encoders import jsonable_encoder

import rapid
from scripts.releases import LAST
from tests.repo.docs.programs import defined_by
from tests.support.processes import run_python

from . import write_pickles
from .records import RECORDED, find_records
from .write_pickles import collect_live_values, describe

PICKLES = {release: json.loads(file.read_text()) for release, file in find_records("pickles.json").items()}
RENAMED_STATES = {"member": "healthy", "quorum lost": "quorum_lost"}
RENAMED_SETTINGS = {
    "window": "detector_window",
    "failures": "detector_failures",
    "batch_quiet": "batch_idle_window",
    "batch_limit": "batch_max_delay",
    "join_quiet": "join_idle_window",
    "everyone_limit": "full_mesh_limit",
    "fallback_delay": "fast_round_timeout",
    "fallback_stagger": "coordinator_stagger",
    "join_attempt": "join_attempt_timeout",
    "join_retry": "join_backoff",
    "found_delay": "bootstrap_delay",
    "outreach_interval": "seed_probe_interval",
    "history": "view_history",
}
migrate = defined_by("upgrading.md", "def migrate")["migrate"]


def list_since(first):
    return list(PICKLES)[list(PICKLES).index(first) :]


def load(release, name):
    """Load a value as the manual says."""
    data = base64.b64decode(PICKLES[release][name]["pickle"])
    return pickle.loads(data if release in list_since("0.8.0") else migrate(data))


def test_each_release_has_pickles():
    assert set(PICKLES) == {folder.name for folder in RECORDED.iterdir()}


@pytest.mark.parametrize("release", PICKLES)
def test_a_pickle_of_a_release_loads_whole(release):
    for name, entry in PICKLES[release].items():
        value, expected = load(release, name), entry["value"]
        if name.startswith("State."):
            expected = RENAMED_STATES.get(expected, expected)
        if name == "Settings":
            expected = {RENAMED_SETTINGS.get(field, field): one for field, one in expected.items()}
        assert describe(value, expected) == expected, name
        # the fields that were added since are there too
        assert describe(pickle.loads(pickle.dumps(value))) == describe(value), name


def test_the_migration_leaves_the_classes_of_other_packages_alone():
    assert pickle.loads(migrate(pickle.dumps(Decimal(7)))) == Decimal(7)
    with pytest.raises(ModuleNotFoundError, match="rapidly"):
        migrate(b"crapidly.views\nView\n.")


def keep_shared(description, other):
    """Drop the fields that only one release has."""
    if isinstance(description, dict):
        return {name: keep_shared(one, other[name]) for name, one in description.items() if name in other}
    if isinstance(description, list) and len(description) == len(other):
        return list(map(keep_shared, description, other, strict=True))
    return description


def test_the_last_release_loads_the_pickles_of_today_whole(last_release):
    program = """
import base64, json, pickle, runpy, sys
describe = runpy.run_path(sys.argv[1])["describe"]
loaded = {name: pickle.loads(base64.b64decode(data)) for name, data in json.load(sys.stdin).items()}
print(json.dumps([sys.modules["rapid"].__version__, {name: describe(loaded[name]) for name in loaded}]))
"""
    today = write_pickles.record()
    pickles = json.dumps({name: today[name]["pickle"] for name in today.keys() & PICKLES[LAST]})
    done = run_python("-c", program, write_pickles.__file__, input=pickles, cwd=last_release)
    version, described = json.loads(done.stdout)
    assert (version, set(described)) == (LAST, set(PICKLES[LAST]))
    for name, loaded in described.items():
        assert keep_shared(loaded, today[name]["value"]) == keep_shared(today[name]["value"], loaded), name


def test_a_pickled_seed_directory_in_the_home_is_that_directory():
    assert load("0.12.0", "home Directory") == rapid.discovery.directory("/home/shop/seeds")


@pytest.mark.parametrize("release", list_since("0.6.0"))
def test_pickled_settings_equal_those_that_the_same_call_makes_today(release):
    assert load(release, "Settings") == rapid.Settings.local(join_timeout=77.0, queue_limit=12345678)


def test_a_pickle_loads_in_a_process_that_has_not_imported_the_library():
    program = "import base64, pickle, sys; print(pickle.loads(base64.b64decode(sys.argv[1])).version)"
    done = run_python("-W", "error", "-c", program, PICKLES["0.8.0"]["FencingToken"]["pickle"])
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
