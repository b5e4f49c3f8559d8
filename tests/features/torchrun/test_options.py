"""The options of the torchrun backend, and its entry point."""

import secrets
import tomllib
from pathlib import Path

import pytest

from rapid import Endpoint, EndpointError, SettingsError
from rapid._features.torchrun.options import Options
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
        ({"votes": "maybe"}, "votes: 'maybe'"),
        ({"last_call_timeout": "soon"}, "last_call_timeout: 'soon'"),
        ({"tls_ca": "ca.pem"}, "tls: incomplete"),
        ({"read_timeout": "inf"}, "read_timeout: 'inf'"),
        ({"k": "1.5"}, "k: .*'1.5'"),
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


@pytest.mark.parametrize(
    ("typed", "message"),
    [
        ("$MASTER_ADDR:29400", "placeholder"),
        ("$(MASTER_ADDR)", "placeholder"),
        ("a,{{ master }}", "placeholder"),
        ("%MASTER_ADDR%:29400", "punctuation"),
        ("`hostname`", "quotation marks"),
        ('"a,b', "quotation marks"),
        ("a;b", "commas|not a list"),
        ("node[1-3]", "invalid"),
    ],
)
def test_an_endpoint_that_no_host_can_have_is_refused(typed, message):
    with pytest.raises(EndpointError, match=message):
        Options("job", typed, (1, 1), {})


@pytest.mark.parametrize("typed", ["a, b_1.c:1,", "\ufeffa,a:7400,b_1.c:1\r\n"])
def test_spaces_around_endpoints_do_not_matter(typed):
    assert Options("job", typed, (1, 1), {}).seeds == [Endpoint("a", 7400), Endpoint("b_1.c", 1)]


def test_the_secret_comes_from_the_environment_or_a_file_and_never_from_an_argument(monkeypatch, tmp_path):
    monkeypatch.setenv("RAPID_SECRET", secret := secrets.token_hex(32))
    assert Options("job", "a", (1, 1), {}).member["tls"].uses_secret
    (path := tmp_path / "secret").write_text(secret)
    assert str(path) in repr(Options("job", "a", (1, 1), {"secret_file": str(path)}).member["tls"])
    with pytest.raises(SettingsError, match="set RAPID_SECRET") as caught:
        Options("job", "a", (1, 1), {"secret": secret})
    assert secret not in str(caught.value)


def test_tls_can_be_turned_off_or_required(monkeypatch):
    with pytest.raises(SettingsError, match="RAPID_SECRET: not set"):
        Options("job", "a", (1, 1), {"tls": "true"})
    with pytest.raises(SettingsError, match="secret_file: not allowed with tls=false"):
        Options("job", "a", (1, 1), {"tls": "false", "secret_file": "secret"})
    monkeypatch.setenv("RAPID_SECRET", secrets.token_hex(32))
    assert Options("job", "a", (1, 1), {"tls": "false"}).member["tls"] is False


def test_the_entry_point_loads_nothing_of_the_library():
    project = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text())["project"]
    target = project["entry-points"]["torchrun.handlers"]["rapid"]
    program = f"import pkgutil, sys; assert callable(pkgutil.resolve_name({target!r})()); print(*sys.modules)"
    loaded = run_python("-c", program).stdout.split()
    assert not {"asyncio", "grpc", "structlog", "torch", "rapid"} & set(loaded)
