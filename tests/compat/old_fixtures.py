"""The conftest.py above the tests of a release."""

import gc
import sys

import pytest

gc.set_threshold(50_000)  # saves time, as in the conftest.py of our own tests


@pytest.fixture(autouse=True)
def _structlog_as_it_was():
    """A command that runs inside a test configures structlog, whose logs a later test would capture."""
    yield
    if "structlog" in sys.modules:
        sys.modules["structlog"].reset_defaults()


@pytest.fixture(autouse=True)
def _enough_shards(request, monkeypatch):
    """Up to 0.2.0, a test waits for a joiner's first shard. Of only eight, the ring may give it none."""
    if request.node.name == "test_each_shard_runs_on_one_member_at_a_time":
        monkeypatch.setattr(request.module, "SHARDS", tuple(range(32)))
