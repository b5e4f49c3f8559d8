"""A missing extra raises an error with the command that installs it, and nothing else needs it."""

import pickle
import tomllib
from pathlib import Path

import pytest

from rapid import MissingExtraError, RapidError
from tests.real.platforms.processes import environment, run
from tests.support.markers import slow_except
from tests.support.processes import ROOT

PROGRAM_ENDS = "import sys; from rapid.cli import main; sys.exit(main({!r}))"
AGENT = ("-m", "rapid", "agent", "--listen", "127.0.0.1:0")
OVERLAY = "import io, sys; sys.stdin = io.TextIOWrapper(io.BytesIO(b'a:1\\nb:2\\nc:3\\n')); "
ANALYSE = ("-c", OVERLAY + PROGRAM_ENDS.format(["overlay", "--analyse"]))
STUDY = ("-m", "rapid", "simulate", "costs")
SRV = ("-c", "import rapid; rapid.discovery.srv('_rapid._tcp.example.org')")
CRON = ("-c", "import rapid; rapid.schedule(rapid.Cluster('127.0.0.1:0'), print, name='a', cron='* * * * *')")
OF_OTHERS = {"all"}
"""Extras that bring no package of their own."""
CASES = [
    ("cli", "shtab", ("-m", "rapid", "completion", "bash")),
    ("agent", "starlette", (*AGENT, "--admin", "0")),
    ("agent", "uvicorn", (*AGENT, "--admin", "0")),
    ("analysis", "matplotlib", (*STUDY, "--plot", "a.svg")),
    ("analysis", "networkx", ANALYSE),
    ("analysis", "scipy", ANALYSE),
    (
        "bench",
        "matplotlib",
        ("-c", "from rapid._tools.bench.drawing import create_figure; create_figure(1, 1)"),
    ),
    ("cron", "cronsim", CRON),
    ("dns", "dns", SRV),
    ("dns", "dns", (*AGENT, "--seed-srv", "_rapid._tcp.example.org")),
    ("kubernetes", "lightkube", ("-c", "import rapid; rapid.discovery.kubernetes('app=shop', 7400)")),
    ("fastapi", "fastapi", ("-c", "import rapid.integrations.fastapi")),
    ("fastapi", "starlette", ("-c", "import rapid.integrations.fastapi")),
    ("socketio", "socketio", ("-c", "import rapid.integrations.socketio")),
    ("channels", "channels", ("-c", "import rapid.integrations.channels")),
    ("prometheus", "prometheus_client", ("-c", "import rapid.integrations.prometheus")),
    ("opentelemetry", "opentelemetry", ("-c", "import rapid.integrations.opentelemetry")),
    ("declarative", "ortools", ("-c", "from rapid.declarative import Model")),
    ("postgres", "psycopg", ("-c", "from rapid.declarative import Placed; Placed('postgresql:///a', 'b')")),
    ("declarative", "sqlglot", ("-c", "from rapid.declarative import Model")),
    ("declarative", "sqlglot", ("-m", "examples.placement", "a.sqlite", "127.0.0.1:0")),
]
"""The extra, a package that it brings, and arguments of Python that need it."""


@pytest.mark.parametrize(
    ("extra", "package", "arguments"),
    slow_except(CASES, ("declarative", "sqlglot", ("-c", "from rapid.declarative import Model"))),
)
def test_an_error_about_a_missing_extra_has_the_command_that_installs_it(
    extra: str, package: str, arguments: tuple[str, ...], tmp_path: Path
) -> None:
    done = run(*arguments, env=environment(tmp_path / "site", f"block({package!r})"), directory=tmp_path)
    assert done.returncode in (1, 2)
    # the last line: of a module that is imported there is a traceback before it
    assert f"pip install 'rapid-membership[{extra}]'" in done.stderr.splitlines()[-1], done.stderr
    assert ("Traceback" in done.stderr) == (arguments[0] == "-c" and arguments is not ANALYSE)


def test_the_cases_cover_every_extra() -> None:
    with open(ROOT / "pyproject.toml", "rb") as file:
        extras = set(tomllib.load(file)["project"]["optional-dependencies"])
    assert extras - OF_OTHERS == {extra for extra, _, _ in CASES}


def test_a_cluster_needs_no_extra(tmp_path: Path) -> None:
    packages = sorted({package for _, package, _ in CASES} | {"rich"})
    env = environment(tmp_path / "site", f"block(*{packages!r})")
    done = run("-m", "tests.real.platforms.two_members", env=env, directory=tmp_path)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines()[1:] == ["left", "left"]


@pytest.mark.slow
def test_a_demo_without_rich_prints_lines(tmp_path: Path) -> None:
    env = environment(tmp_path / "site", "block('rich')")
    done = run("-m", "rapid", "demo", "--nodes", "2", "--kill", "0", env=env, directory=tmp_path)
    assert done.returncode == 0, done.stderr


def test_a_missing_extra_is_an_import_error_that_can_be_pickled() -> None:
    error = MissingExtraError("rapid.integrations.fastapi", "fastapi", "starlette")
    assert isinstance(error, RapidError)
    assert isinstance(error, ModuleNotFoundError)
    assert (error.extra, error.name) == ("fastapi", "starlette")
    assert str(error) == (
        "rapid.integrations.fastapi needs 'starlette': it is not installed:"
        " pip install 'rapid-membership[fastapi]'"
    )
    copy = pickle.loads(pickle.dumps(error))
    assert (str(copy), copy.extra, copy.name) == (str(error), error.extra, error.name)
