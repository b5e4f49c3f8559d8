"""Modules are loaded only by members that use them, since each costs time and memory."""

import asyncio
import sys
from contextlib import AsyncExitStack
from subprocess import PIPE

import pytest

from rapid import Cluster, Settings
from tests.support.markers import SLOW
from tests.support.processes import run_python, started_on_loop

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


REPLICA = """
import asyncio, sys
before = set(sys.modules)
import rapid

async def main(seed, client):
    made = rapid.Cluster("127.0.0.1:0", seeds=[seed], client=client, settings=rapid.Settings.local())
    async with made as cluster:
        started = set(sys.modules)
        print(*started - before, flush=True)
        async for view in cluster.views():
            if seed not in map(str, view.endpoints):
                break
    print(*set(sys.modules) - started)

asyncio.run(main(sys.argv[1], sys.argv[2] == "True"))
"""
NOT_GIVEN = (
    *("rapid._features", "rapid.blocking", "rapid.integrations", "rapid.discovery", "rapid._member.ticks"),
    *("rapid._member.seeding.witness", "rapid.protocol.clearance.witness", "rapid._member.seeding.directory"),
    *("rapid._member.runtime.pool", "rapid._member.runtime.state_file", "structlog"),
)
OF_A_NODE = (
    *("rapid.protocol.node", "rapid.protocol.context", "rapid.protocol.epoch", "rapid.protocol.join"),
    *("rapid.detection.cut_detector", "rapid._member.runtime.driver", "rapid._member.runtime.watchdog"),
)


@pytest.mark.parametrize(
    ("client", "most", "needless"),
    [(False, 290, NOT_GIVEN), (True, 170, NOT_GIVEN + OF_A_NODE)],
    ids=["member", "client"],
)
async def test_a_process_loads_what_it_runs_and_all_of_that_before_a_failure(
    client, most, needless, monkeypatch
):
    """Each of our modules adds about half a millisecond to a restart, so raise a bound only on purpose."""
    monkeypatch.setenv("RAPID_SECRET", "9f3c71e08ab4d25c6e1f70b39a48cd52e7061bf9843a5dc2079e6b1f48d3a5c0")
    async with AsyncExitStack() as stack:
        seed = await stack.enter_async_context(Cluster("127.0.0.1:0", settings=Settings.local()))
        for _ in range(2):
            other = Cluster("127.0.0.1:0", seeds=[seed.endpoint], settings=Settings.local())
            await stack.enter_async_context(other)
        command = sys.executable, "-c", REPLICA, str(seed.endpoint), str(client)
        async with started_on_loop(*command, stdout=PIPE) as replica, asyncio.timeout(50):
            at_start = set((await replica.stdout.readline()).decode().split())
            await seed.close()
            later, _ = await replica.communicate()
    assert replica.returncode == 0
    assert not at_start.intersection(needless)
    assert most // 2 < sum(name.partition(".")[0] == "rapid" for name in at_start) <= most
    assert later.split() == []
