"""The names of 0.0.1 work beside their successors, and warn at the line that uses them."""

import dataclasses
import json
import pkgutil
from pathlib import Path

import pytest
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader

import rapid
from rapid import cli, simulation
from rapid._base.counters import COUNTERS
from rapid._deprecated import counters, names
from rapid._tools.agent.sources import configured
from rapid.integrations import fastapi, health, prometheus
from rapid.integrations.opentelemetry import Instrumentation
from tests.support.processes import run_python

from .surface import python, running

RECORDED = json.loads((Path(__file__).parent / "recorded" / "0.0.1" / "surface.json").read_text())
WITHOUT_SUCCESSOR = {
    "rapid.blocking:Changes.passed",
    "rapid.simulation:Life.between",
    "rapid.simulation:Life.token",
    "rapid.standing:State.MEMBER = 'member'",
    "rapid.standing:State.QUORUM_LOST = 'quorum lost'",
    "rapid:Changes.passed",
}
"""The manual's section on upgrading lists these."""
LOCAL = rapid.Settings.local()


def warns(successor):
    return pytest.warns(DeprecationWarning, match=f"is deprecated; use .*{successor}")


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_every_name_and_call_of_that_release_works_unless_it_has_no_successor():
    assert set(python.missing_names(RECORDED["python"])) == WITHOUT_SUCCESSOR
    refused = {
        (path, problem)
        for path, parameters in RECORDED["signatures"].items()
        if not path.endswith(("__contains__", "World.lives_of", "World.standing"))
        for problem in python.broken_calls(parameters, pkgutil.resolve_name(path))
    }
    # signatures show only current names; the tests below pass each of these
    aliased = {old for table in names.ARGUMENTS.values() for arguments in table.values() for old in arguments}
    assert {each for each in refused if each[1].split()[0].rstrip("=") not in aliased} == set()


@pytest.mark.parametrize(
    ("module", "old", "new"),
    [(module, *pair) for module, table in names.GLOBALS.items() for pair in table.items()],
)
def test_an_import_warns_once_and_gives_the_successor(module, old, new):
    namespace = {"__name__": "application"}
    with warns(names.ADVICE.get(new) or new.partition(":")[2]) as caught:
        exec(compile(f"from {module} import {old}", "application.py", "exec"), namespace)
    assert [warning.filename for warning in caught] == ["application.py"]
    assert namespace[old] is pkgutil.resolve_name(new)


@pytest.mark.parametrize(("old", "new"), names.SETTINGS.items())
def test_a_setting_is_accepted_and_readable(old, new):
    value = getattr(LOCAL, new) + (1 if isinstance(getattr(LOCAL, new), int) else 0.001)
    for make in (rapid.Settings.local, lambda **changes: dataclasses.replace(LOCAL, **changes)):
        with warns(new) as caught:
            settings = make(**{old: value})
        assert caught[0].filename == __file__
        assert settings == rapid.Settings.local(**{new: value}) != LOCAL
    with warns(new):
        assert getattr(settings, old) == value


def test_an_agent_reads_a_setting_from_each_source(tmp_path, monkeypatch):
    (tmp_path / "agent.toml").write_text("[settings]\nfailures = 5\nview_history = 1\nwindow = 11\n")
    monkeypatch.setenv("RAPID_SETTINGS__HISTORY", "7")
    with warns("") as caught:
        config = configured({"settings": {"window": "12"}}, str(tmp_path / "agent.toml"))
    assert config.as_settings() == rapid.Settings(detector_failures=5, view_history=7, detector_window=12)
    assert len(caught) == 4


def test_an_operator_sees_the_warnings_of_an_agent():
    options = ["agent", "--listen", "127.0.0.1:0", "--settings", "local", "--tether", "--set", "failures=3"]
    done = run_python("-m", "rapid", *options, input="", check=False)
    assert done.returncode == 1, done.stderr  # as at the end of its input; a usage error is 2
    assert "DeprecationWarning: rapid agent --tether is deprecated; use --exit-with-stdin" in done.stderr
    assert "DeprecationWarning: the setting failures is deprecated; use detector_failures" in done.stderr


@pytest.mark.parametrize(
    ("line", "attribute", "value", "successor"),
    [
        ("simulate --for 7", "time_limit", 7, "--time-limit"),
        ("simulate --for=7", "time_limit", 7, "--time-limit"),
        ("simulate --canary", "self_test", True, "--self-test"),
        ("bench run crash --part 0.25", "fraction", 0.25, "--fraction"),
    ],
)
def test_a_flag_sets_its_successor(line, attribute, value, successor, monkeypatch):
    parsed = []
    monkeypatch.setattr(f"rapid.cli.{line.split()[0]}.run", parsed.append)
    with warns(successor):
        cli.main(line.split())
    assert getattr(parsed[0], attribute) == value


@pytest.mark.parametrize("kind", [rapid.Cluster, rapid.blocking.Cluster])
def test_an_argument_and_its_successor_exclude_each_other(kind):
    with pytest.raises(TypeError, match="both judge and failure_detector"):
        kind("127.0.0.1:0", judge=rapid.WindowedDetector, failure_detector=rapid.WindowedDetector)


@pytest.fixture(scope="module")
def member():
    """A member with a judge and a prober, both of which have been used."""
    judged = []

    def judge():
        judged.append(True)
        return rapid.ConsecutiveDetector()()

    async def prober(member):
        return True

    with warns("(failure_detector|health_check)="):
        first = rapid.blocking.Cluster("127.0.0.1:0", settings=LOCAL, judge=judge, prober=prober)
    with first, rapid.blocking.Cluster("127.0.0.1:0", settings=LOCAL, seeds=[first.endpoint]):
        running.wait_until(lambda: judged and first.stats["health_checks_passed"])
    return first


def test_stats_answer_to_old_keys_and_list_only_new_ones(member):
    stats = member.stats
    with warns("'frames_sent'"):
        assert stats["frames sent"] == stats.get("frames sent") == stats["frames_sent"] > 0
    with warns("'health_checks_passed'"):
        assert "checks passed" in stats
    with warns("'late_gossip'"):
        assert stats["late facts"] == stats["late_gossip"]
    assert set(stats) <= set(COUNTERS)
    assert (stats["no such key"], stats.get("no such key")) == (0, None)


def test_every_old_counter_has_a_successor_that_exists():
    assert set(counters.SUCCESSORS.values()) - set(COUNTERS) == set(counters.SIMULATED.values())


def test_old_metrics_stand_beside_new_ones(member):
    passed = member.stats["health_checks_passed"]
    samples = {
        s.name: s.value for f in prometheus.CounterCollector(member.stats).collect() for s in f.samples
    }
    assert samples["rapid_checks_passed_total"] == samples["rapid_health_checks_passed_total"] == passed
    reader = InMemoryMetricReader()
    Instrumentation(member, meter_provider=MeterProvider([reader], shutdown_on_exit=False))
    metrics = reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics
    (old,) = (metric for metric in metrics if metric.name == "rapid.stats")
    assert {p.attributes["rapid.stat"]: p.value for p in old.data.data_points}["checks passed"] == passed


def test_standing_is_the_status(member):
    with warns(""):
        from rapid.integrations.standing import standing
        from rapid.standing import State
    with warns("MemberState.HEALTHY"):
        healthy = rapid.MemberStatus(State.MEMBER, member.view)
    assert standing(member) == member.status
    with warns("status="):
        assert health.answer("ready", standing=healthy, endpoint=None)[0] == 200
    assert fastapi.Member(endpoint="a:1", node_id="00", metadata={}).votes


def test_a_world_has_its_old_attributes():
    world = simulation.World(seed=1)
    members = world.add_members(3)
    world.start()
    world.expect_agreement(within=30.0)
    with warns("") as caught:
        assert world.lives_of(members[0])[0].place is world.places[0]
        assert world.standing() == world.summary()
        assert world.quorum_lives()
        world.crash(members[1:], silent=True)
        assert not world.quorum_lives()
        assert world.counts["crashed with host"] == world.stats()["crashed with host"] == 2
    assert len(caught) == 8


def test_a_current_program_loads_neither_the_counters_nor_a_warning():
    program = "import rapid, sys; rapid.Settings.local(); print('rapid._deprecated.counters' in sys.modules)"
    assert run_python("-W", "error", "-c", program).stdout == "False\n"


def test_an_agent_reports_old_json_keys_beside_new_ones():
    alert = "rapid why .removals[].reports[]"
    old = {"rapid why .judge: str", f"{alert}.ground", "/counters .frames sent"}
    assert old | {f"{alert}.reason", "/counters .frames_sent"} <= running.agent()


@pytest.mark.verify
def test_a_simulation_reports_old_keys_beside_new_ones():
    counts = running.command("simulate", "--seeds", "0")["counts"]
    assert counts["fast decisions"] == counts["fast_decisions"] > 0
