"""``Cluster.from_environment``: the agent's variables set up an application's member."""

import inspect
import os
from annotationlib import Format, get_annotations

import pytest

import rapid
from rapid import blocking, discovery
from rapid._member.configuration.config import Overrides
from rapid._member.configuration.sources import configures, read_environment
from tests.support.processes import run_python

SEEDS = "10.0.0.1:7500,10.0.0.2:7500,10.0.0.3:7500"


@pytest.fixture
def export(monkeypatch):
    for name in filter(configures, list(os.environ)):
        monkeypatch.delenv(name)

    def export(**variables):
        for name, value in variables.items():
            monkeypatch.setenv(f"RAPID_{name}", str(value))

    return export


async def test_members_of_one_directory_form_a_cluster_and_take_work(export, tmp_path):
    export(SEED_DIRECTORY=tmp_path, METADATA="role=web,zone=a", SETTINGS="local")
    async with (
        rapid.Cluster.from_environment() as first,
        rapid.Cluster.from_environment(metadata={"zone": "b"}) as second,
    ):
        await first.wait_for(2, timeout=20)
        assert first.me.metadata == {"role": "web", "zone": "a"}  # without the agent's mark of idleness
        assert second.me.metadata == {"role": "web", "zone": "b"}
        assert first.settings == rapid.Settings.local()


def test_a_blocking_member_reads_the_file_too(export, tmp_path):
    (tmp_path / "rapid.toml").write_text('listen = "127.0.0.1:0"\n[metadata]\nrole = "web"\n')
    export(CONFIG=tmp_path / "rapid.toml")
    with blocking.Cluster.from_environment() as cluster:
        assert cluster.me.metadata == {"role": "web"}


@pytest.mark.parametrize(
    ("variables", "overrides", "listen", "advertise"),
    [
        ({"SEEDS": SEEDS}, {}, "0.0.0.0:7500", "auto"),
        ({"SEEDS": SEEDS}, {"votes": False}, "0.0.0.0:0", "auto"),
        ({"SEEDS": SEEDS, "VOTES": "no"}, {}, "0.0.0.0:0", "auto"),
        ({"SEEDS": SEEDS}, {"seeds": iter(["b:7600"])}, "0.0.0.0:7600", "auto"),
        ({"SEEDS": SEEDS, "LISTEN": "0.0.0.0:1"}, {}, "0.0.0.0:1", "auto"),
        ({"SEEDS": SEEDS, "LISTEN": "0.0.0.0:1"}, {"listen": "10.0.0.1:2"}, "10.0.0.1:2", "None"),
        ({"SEEDS": SEEDS, "ADVERTISE": "nat:9"}, {"advertise": None}, "0.0.0.0:7500", "nat:9"),
        ({"SEEDS": "[fd00::1]:7500"}, {}, "[::]:7500", "auto"),
        ({"SEEDS": "127.0.0.1:7400 localhost:7401"}, {}, "127.0.0.1:0", "None"),
        ({"SEED_DNS": "web:7500"}, {}, "0.0.0.0:7500", "auto"),
        ({"SEED_FILE": "seeds"}, {}, "0.0.0.0:7400", "auto"),
        ({"SEED_COMMAND": "hosts"}, {"votes": False}, "0.0.0.0:7400", "auto"),
        ({"SEEDS": SEEDS}, {"seeds": discovery.directory("~/web")}, "127.0.0.1:0", "None"),
    ],
)
def test_the_addresses_follow_from_the_seeds(export, variables, overrides, listen, advertise):
    export(**variables)
    arguments = read_environment(overrides)
    assert (str(arguments["listen"]), str(arguments["advertise"])) == (listen, advertise)


@pytest.mark.parametrize(
    ("variables", "problem"),
    [
        ({}, "set RAPID_SEEDS"),
        ({"SEEDS": ""}, "no value"),
        ({"SEED": SEEDS, "LISTEN": "127.0.0.1:0"}, "did you mean RAPID_SEEDS"),
        ({"SEEDS": "a:1,b:2"}, "set RAPID_LISTEN"),
        ({"SEEDS": SEEDS, "VOTES": "perhaps"}, "RAPID_VOTES"),
    ],
)
def test_a_mistake_starts_no_cluster_of_its_own(export, variables, problem):
    export(**variables)
    with pytest.raises(rapid.SettingsError, match=problem):
        rapid.Cluster.from_environment()


def test_a_misspelled_variable_is_logged(export):
    export(LISTEN="127.0.0.1:0", CLUSTERNAME="shop")
    code = "import logging, rapid; logging.basicConfig(); rapid.Cluster.from_environment()"
    assert "did you mean RAPID_CLUSTER_NAME" in run_python("-c", code).stderr


def test_an_overridden_secret_is_not_read(export, tmp_path):
    export(SEEDS=SEEDS, SECRET_FILE=tmp_path / "missing")
    rapid.Cluster.from_environment(tls=False)
    with pytest.raises(rapid.TLSError, match="RAPID_SECRET_FILE"):
        rapid.Cluster.from_environment()


def test_every_argument_can_be_overridden_with_its_type():
    parameters = inspect.signature(rapid.Cluster, annotation_format=Format.STRING).parameters
    types = get_annotations(Overrides, format=Format.STRING)
    assert types == {name: parameter.annotation for name, parameter in parameters.items()}


def test_it_loads_nothing_of_the_agent_and_only_when_called(export):
    export(LISTEN="127.0.0.1:0")
    run_python(
        "-c",
        "import sys, rapid; rapid.Cluster;"
        "assert 'rapid._member.configuration' not in sys.modules;"
        "rapid.Cluster.from_environment();"
        "assert not {'rapid._tools', 'starlette', 'uvicorn'} & sys.modules.keys()",
    )


@pytest.mark.parametrize(
    ("variable", "argument"),
    [
        ("SEEDS", {"seeds": ["127.0.0.1:7400"]}),
        ("SEED_DNS", {"seeds": ["127.0.0.1:7400"]}),
        ("BOOTSTRAP_EXPECT", {"bootstrap_expect": 1}),
        ("TLS_CA", {"tls": False}),
    ],
)
def test_an_argument_replaces_an_empty_variable(export, variable, argument):
    export(LISTEN="127.0.0.1:0", **{variable: ""})
    rapid.Cluster.from_environment(**argument)
    for others in (dict.fromkeys(argument), {"cluster_name": "shop"}):
        with pytest.raises(rapid.SettingsError, match=f"RAPID_{variable}"):
            rapid.Cluster.from_environment(**others)


def test_a_variable_that_only_resembles_the_seeds_stops_no_founder(export):
    export(LISTEN="127.0.0.1:0", SPEED="fast")
    assert not read_environment({})["seeds"]
