"""A cluster on a network that can drop packets."""

from collections.abc import AsyncIterator

import pytest

from rapid._tools.bench.network import obstacle

from .cluster import AgentCluster


@pytest.fixture(scope="session")
def rights() -> None:
    assert (reason := obstacle()) is None, f"cannot create a network: {reason}"


@pytest.fixture
async def cluster(rights: None, members: int) -> AsyncIterator[AgentCluster]:
    """A cluster of which each member has a view with all members."""
    async with AgentCluster(members) as cluster:
        yield cluster
