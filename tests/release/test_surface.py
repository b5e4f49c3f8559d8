"""A program written against a release keeps working: nothing of its recorded surface may disappear.

When a test here fails, restore the name. Never edit a file in ``recorded/``.
"""

import argparse
import inspect
import pkgutil
import warnings
from contextlib import ExitStack
from unittest.mock import patch

import pytest

import rapid
from rapid import cli
from rapid._base import counters
from rapid._tools.agent import agent_config
from rapid.integrations import fastapi, prometheus
from tests.support.requirements import require

from .records import find_additions, read_surfaces
from .surface import declared, python, running

RELEASES = read_surfaces()
RECORDED = RELEASES["0.1.0"]
OBSERVERS = declared.KINDS | running.KINDS
SLOW = ("locks and schedules", "studies")


def recorded(kind):
    lines = {line for surface in RELEASES.values() for line in surface.get(kind, ())}
    # up to 0.7.0 the records list the targets of make, which the promise does not cover
    return {line for line in lines if not (kind == "checkout" and line.startswith("make "))}


def lost(kind):
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        return sorted(recorded(kind) - OBSERVERS[kind]())


def broken_signatures():
    found = {
        f"{path}: {problem}"
        for surface in RELEASES.values()
        for path, parameters in surface["signatures"].items()
        for problem in python.broken_calls(parameters, pkgutil.resolve_name(path))
    }
    return sorted(found)


def test_no_python_name_or_import_path_is_lost():
    require("ortools")
    assert python.missing_names(sorted(recorded("python"))) == []


def test_every_call_is_still_accepted():
    assert broken_signatures() == []


@pytest.mark.parametrize("path", ["rapid:Cluster", "rapid.blocking:Cluster"])
def test_a_cluster_takes_each_argument_of_the_release(path, tmp_path):
    """A signature with ``**options`` would pass the test above whatever it does with them."""
    arguments = {
        "seeds": [],
        "metadata": {"role": "a"},
        "votes": True,
        "settings": rapid.Settings.local(),
        "advertise": None,
        "rejoin": False,
        "merge": False,
        "bootstrap_expect": 1,
        "cluster_id": None,
        "cluster_name": "orders",
        "state": tmp_path / "state",
        "tls": None,
        "failure_detector": rapid.ConsecutiveDetector,
        "health_check": None,
        "self_check": None,
        "leave_at_sigterm": False,
        "announce_age": True,
        "share_gil": False,
    }
    signatures = [python.parse(each) for one in RELEASES.values() if (each := one["signatures"].get(path))]
    assert {"listen", *arguments} == {name for each in signatures for name in each.parameters}
    assert pkgutil.resolve_name(path)(listen="127.0.0.1:0", **arguments).settings == arguments["settings"]


@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=[pytest.mark.verify] * (kind in SLOW)) for kind in OBSERVERS]
)
def test_nothing_is_lost_of(kind):
    assert recorded(kind)
    assert lost(kind) == []


def test_each_record_holds_only_what_its_release_added():
    surfaces = list(RELEASES.values())
    assert [find_additions(one, surfaces[:at]) for at, one in enumerate(surfaces)] == surfaces


def test_new_lines_and_changed_signatures_are_additions():
    old = {"commands": ["a"], "counters": ["c"], "signatures": {"f": "x", "g": "x"}}
    new = {"commands": {"a", "b"}, "counters": {"c"}, "signatures": {"f": "x", "g": "x, y=..."}}
    assert find_additions(new, [old]) == {"commands": ["b"], "signatures": {"g": "x, y=..."}}


# each check can fail


def test_a_lost_name_attribute_base_or_module_is_found(monkeypatch):
    monkeypatch.delattr(rapid, "HashRing")
    monkeypatch.delattr(rapid.View, "leader")
    gone = ["rapid:HashRing", "rapid:View.leader", "rapid.gone:name", "rapid:JoinError is a KeyError"]
    gone.append("rapid:MemberState.HEALTHY = 'member'")
    assert set(gone[:2]) <= set(RECORDED["python"])
    assert python.missing_names([*gone, "rapid:View.ring"]) == gone


@pytest.mark.parametrize(
    ("now", "problem"),
    [
        ("a, b=1, *, c=1, d=1", None),
        ("a, b=1, **options", None),
        ("a, b=1, *, renamed=1", "c= is refused"),
        ("a, inserted=1, b=1, *, c=1", "b is no longer argument 1"),
        ("a, *, b=1, c=1", "b is no longer argument 1"),
        ("a, /, b=1, *, c=1", "a= is refused"),
        ("a, b, *, c=1", "the shortest call fails"),
        ("a, b=1, *, c=1, needed", "the shortest call fails"),
    ],
)
def test_a_changed_signature_is_found(now, problem):
    def function(): ...

    function.__signature__ = python.parse(now)
    found = python.broken_calls("a, b=..., *, c=...", function)
    assert [each.partition(":")[0] for each in found] == [problem] * bool(problem)


def test_a_lost_argument_of_the_library_is_found(monkeypatch):
    assert "role" in inspect.signature(rapid.View.leader).parameters
    monkeypatch.setattr(rapid.View, "leader", lambda self, *, where=None, name="", oldest=False: None)
    assert broken_signatures() == ["rapid:View.leader: role= is refused"]


@pytest.fixture
def drop():
    """Remove keys during a test. ``monkeypatch.delitem`` would put them back at the end of their tables."""
    with ExitStack() as stack:
        yield lambda table, key: stack.enter_context(patch.dict(table)).pop(key)


def test_a_lost_command_or_flag_is_found(drop, monkeypatch):
    drop(cli.COMMANDS, "leave")
    monkeypatch.setattr("rapid.cli.certs.configure", lambda parser: None)
    assert {"rapid leave", "rapid certs --days VALUE"} <= set(lost("commands"))


def test_a_lost_flag_of_a_subcommand_is_found(monkeypatch):
    add = argparse.ArgumentParser.add_argument

    def rename(parser, *flags, **options):
        return add(
            parser, *(f"{one}-2" if one in ("--runs", "--per-core") else one for one in flags), **options
        )

    monkeypatch.setattr(argparse.ArgumentParser, "add_argument", rename)
    assert {"rapid bench run --runs VALUE", "rapid simulate load --per-core VALUE"} <= set(lost("commands"))


def test_a_lost_configuration_key_or_variable_is_found(drop):
    drop(agent_config.AgentConfig.__dataclass_fields__, "seed_file")
    assert lost("configuration") == ["RAPID_SEED_FILE", "seed_file"]


def test_a_lost_counter_or_metric_is_found(drop, monkeypatch):
    drop(counters.COUNTERS, "stalls")
    monkeypatch.setattr(prometheus.ClusterCollector, "collect", lambda self: iter(()))
    assert lost("counters") == ["stalls"]
    assert {"opentelemetry counter rapid.stalls", "prometheus gauge rapid_ready{}"} <= set(lost("metrics"))


def test_a_lost_route_is_found(monkeypatch):
    router = fastapi.router
    monkeypatch.setattr(fastapi, "router", lambda: router("/elsewhere"))
    assert {"GET /cluster/members answers 200", "/cluster/members .members[].votes"} <= set(lost("fastapi"))


def test_a_renamed_or_retyped_json_key_is_found():
    before = running.keys("/view", {"members": [{"votes": True, "metadata": {"a": "b"}}], "size": 1})
    after = running.keys("/view", {"members": [{"voter": True, "metadata": {}}], "size": "1"})
    assert before - after == {"/view .members[].votes", "/view .members[].votes: bool", "/view .size: number"}


def test_a_reworded_log_event_is_found(tmp_path):
    (tmp_path / "a.py").write_text('EVENT = "kept"\nlog.info(EVENT, peer=1)\nlog.error("new wording")\n')
    assert declared.log_events(tmp_path) == {"kept", "kept | peer", "new wording"}
