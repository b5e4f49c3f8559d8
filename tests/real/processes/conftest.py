"""Agents as real processes."""

from collections.abc import AsyncIterator

import pytest

from rapid._tools.agent.fleet import Fleet
from rapid._tools.agent.forking import fork_server


@pytest.fixture(scope="session")
def forks():
    with fork_server() as server:
        yield server


@pytest.fixture
async def fleet(forks) -> AsyncIterator[Fleet]:
    """Starts processes; none outlives the test."""
    async with Fleet(fork_server=forks) as fleet:
        yield fleet
