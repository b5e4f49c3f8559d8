"""A cluster on a network that can drop packets, and a table of the times until removals."""

from collections.abc import AsyncIterator
from typing import NamedTuple

import pytest

from rapid._tools.bench.network import obstacle

from .cluster import AgentCluster

MEMBERS = 30


class Measured(NamedTuple):
    """One line of the table.

    ``seconds`` are those until the first and until the last member had removed the faulty ones. ``starved``
    is the largest share of the time for which a member waited for a processor.
    """

    scenario: str
    seconds: tuple[float, float]
    changes: int
    starved: float
    remark: str = ""


_TABLE = pytest.StashKey[list[Measured]]()


@pytest.fixture(scope="session")
def table(pytestconfig: pytest.Config) -> list[Measured]:
    """The measured times, which are printed at the end of the session."""
    return pytestconfig.stash.setdefault(_TABLE, [])


@pytest.fixture(scope="session")
def rights() -> None:
    """Skips a test where no such network can be made."""
    if (reason := obstacle()) is not None:
        pytest.skip(f"no network to break: {reason}")


@pytest.fixture
def members(request: pytest.FixtureRequest) -> int:
    """The number of members in the cluster."""
    return int(getattr(request, "param", MEMBERS))


@pytest.fixture
async def cluster(rights: None, members: int) -> AsyncIterator[AgentCluster]:
    """A cluster of which each member has a view with all members."""
    async with AgentCluster(members) as cluster:
        yield cluster


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Print the table."""
    measured = config.stash.get(_TABLE, [])
    if not measured:
        return
    terminalreporter.section("seconds until the first and until all of the others had removed the struck")
    width = max(len(line.scenario) for line in measured)
    terminalreporter.write_line(f"{'':{width}}  first    all  view changes  starved")
    for scenario, (first, last), changes, starved, remark in measured:
        terminalreporter.write_line(
            f"{scenario:{width}}  {first:5.2f}  {last:5.2f}  {changes:12}  {starved:7.0%}  {remark}".rstrip()
        )
