"""The options of the torchrun backend, and its entry point."""

import tomllib
from pathlib import Path

import pytest

from rapid import Endpoint, EndpointError, SettingsError
from rapid.torchrun.options import Options
from tests.support.processes import run_python


def test_options_reach_the_member():
    conf = {
        "timeout": 900,
        "votes": "False",
        "settings": "wan",
        "lease": "1m",
        "k": "12",
        "join_timeout": "2h",
    }
    options = Options("job", "a:1, b,[::1],", (2, 8), conf)
    assert options.seeds == [Endpoint("a", 1), Endpoint("b", 7400), Endpoint("::1", 7400)]
    settings = options.member["settings"]
    assert (settings.lease, settings.k, settings.probe_interval) == (60, 12, 5)
    assert (settings.join_timeout, options.member["votes"], options.member["cluster_name"]) == (
        7200,
        False,
        "job",
    )


@pytest.mark.parametrize(
    ("conf", "message"),
    [
        ({"is_host": "1"}, "is_host: unknown key in --rdzv-conf; expected .*join_timeout"),
        ({"votes": "maybe"}, "votes: 'maybe': expected true or false"),
        ({"last_call_timeout": "soon"}, "last_call_timeout: 'soon': expected a number of seconds"),
        ({"tls_ca": "ca.pem"}, "tls: incomplete"),
        ({"read_timeout": "inf"}, "read_timeout: 'inf': expected 0 or more, and less than a day"),
        ({"k": "1.5"}, "k: '1.5'"),
        ({"advertise": "a:1"}, "give listen as well"),
        ({"settings": "fast"}, "expected lan, wan or local"),
    ],
)
def test_an_invalid_option_is_named(conf, message):
    with pytest.raises(SettingsError, match=message):
        Options("job", "a:1", (1, 1), conf)


def test_endpoints_are_separated_by_commas_only():
    with pytest.raises(EndpointError, match="not a list"):
        Options("job", "a:1;b:2", (1, 1), {})


def test_the_entry_point_loads_nothing_of_the_library():
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    target = project["entry-points"]["torchrun.handlers"]["rapid"]
    program = f"import pkgutil, sys; assert callable(pkgutil.resolve_name({target!r})()); print(*sys.modules)"
    loaded = run_python("-c", program).stdout.split()
    assert not {"asyncio", "grpc", "structlog", "torch", "rapid"} & set(loaded)
