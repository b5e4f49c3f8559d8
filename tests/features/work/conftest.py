"""For the tests of singletons."""

from collections.abc import AsyncIterator

import pytest

from .fakes import Job, Stage
from .service import laboratory


@pytest.fixture
async def stage() -> AsyncIterator[Stage]:
    made = Stage()
    yield made
    made.feed.close(None)


@pytest.fixture
async def job() -> AsyncIterator[Job]:
    made = Job()
    yield made
    assert not made.overlapped


@pytest.fixture
async def lab():
    async with laboratory() as made:
        yield made
