"""Modules are loaded only by members that use them, since each costs time and memory."""

import pytest

from tests.support.markers import SLOW
from tests.support.processes import run_python

NAMES = "import rapid"
STARTED = """
from rapid import blocking
with blocking.Cluster("127.0.0.1:0") as cluster:
    assert cluster.view.size == 1
"""
JOINED = """
from rapid import Settings, blocking
local = Settings.local()
with blocking.Cluster("127.0.0.1:0", settings=local) as first:
    with blocking.Cluster("127.0.0.1:0", settings=local, seeds=[str(first.endpoint)]) as second:
        assert second.view.size == 2
"""
AGENT = "import rapid.cli.agent, rapid._tools.agent.service, rapid._member.runtime.member_run"

IO = (
    "asyncio",
    "concurrent.futures",
    "logging",
    "threading",
    "ssl",
    "socket",
    "grpc",
    "google.protobuf",
    "structlog",
)
"""What a program that only handles views does without."""
UNUSED = (
    "rapid.simulation",
    "rapid.simulation.studies",
    "rapid.integrations",
    "rapid.cli",
    "rapid._features.work.singleton",
    "rapid._features.work.shards",
    "rapid.discovery",
    "rapid._member.transport.tls",
    "rapid._member.transport.tls.credentials",
    "rapid._member.runtime.health_checks",
    "rapid.overlay.expander",
    "decimal",
    "dns",
    "numpy",
    "networkx",
    "multiprocessing",
    "argparse",
    "tomllib",
    "uuid",
    "http",
    "email",
    "xml",
    "unittest",
    "importlib.metadata",
    "importlib.resources",
)
"""What a plain member does without: TLS, an application's health check, leading, the simulation and so on."""
OF_THE_AGENT = {"rapid.cli", "argparse"}
ADMIN = (
    "starlette",
    "uvicorn",
    "pydantic",
    "pydantic_settings",
    "rapid._tools.agent.admin",
    "rapid._tools.agent.metrics",
)


def loaded(program: str, names: tuple[str, ...]) -> list[str]:
    """Which of these modules a fresh interpreter has loaded once it has run the program."""
    observed = (
        "import sys\n"
        "before = set(sys.modules)\n"  # a .pth file of the environment may have loaded anything
        f"{program}\n"
        f"print(*sorted(set({names!r}) & (set(sys.modules) - before)))\n"
    )
    done = run_python("-c", observed, timeout=50, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


def test_importing_the_public_names_loads_no_io_modules() -> None:
    # what concerns the environment's own start is left out by `loaded`
    assert loaded(NAMES, (*IO, *UNUSED)) == []


@pytest.mark.parametrize("program", [STARTED, pytest.param(JOINED, marks=SLOW)], ids=["alone", "joined"])
def test_a_plain_member_loads_no_optional_modules(program: str) -> None:
    assert loaded(program, UNUSED) == []


def test_an_agent_loads_the_admin_endpoint_only_on_request() -> None:
    assert loaded(AGENT, (*(name for name in UNUSED if name not in OF_THE_AGENT), *ADMIN)) == []


@pytest.mark.first_case
@pytest.mark.parametrize(
    ("use", "module"),
    [
        ("rapid.TLS", "rapid._member.transport.tls"),
        pytest.param("rapid.singleton", "rapid._features.work.singleton", marks=SLOW),
        ("rapid.shards", "rapid._features.work.shards"),
        ("rapid.discovery", "rapid.discovery"),
    ],
)
def test_a_module_that_is_used_is_loaded(use: str, module: str) -> None:
    assert loaded(f"import rapid; {use}", (module,)) == [module]
