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
