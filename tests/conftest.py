"""For all tests."""

import gc
import os
import signal
import sys
import threading
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, Phase, settings

from rapid._base.log import LOGGER, log
from tests.member.transport.names import Names
from tests.support.waiting import wait_until

pytest_plugins = [
    "rapid.testing.fixtures",
    "tests.support.leaks",
    "tests.support.parts",
    "tests.support.requirements",
    "tests.real.platforms.selection",
]

# with Python's default, garbage collection takes a quarter of the time that pytest needs to find the tests
gc.set_threshold(50_000)

# the processes that tests start must buffer their output, as they do for users
os.environ.pop("PYTHONUNBUFFERED", None)
# members and commands would read the developer's own
for _name in ("RAPID_SECRET", "RAPID_SECRET_FILE", "RAPID_ADMIN_TOKEN", "RAPID_ADMIN_TOKEN_FILE"):
    os.environ.pop(_name, None)

_SIGNALS = [number for number in signal.Signals if number.name in ("SIGINT", "SIGTERM", "SIGHUP")]

# how long an example takes says more of the machine than of the code
_USUAL = settings(deadline=None, max_examples=50, suppress_health_check=[HealthCheck.too_slow])
# seeded, so that a change does not fail for an old bug; .ci/nightly draws new examples
settings.register_profile("rapid", _USUAL, derandomize=True)
settings.register_profile("unseeded", _USUAL, derandomize=False, print_blob=True)
settings.register_profile("verify", deadline=None, max_examples=500)
# for `make mutants`: the same examples each time, and none made smaller once it has failed
settings.register_profile(
    "mutants", deadline=None, derandomize=True, database=None, phases=(Phase.explicit, Phase.generate)
)
settings.load_profile("rapid")


def pytest_collection_finish() -> None:
    gc.freeze()  # or each full collection in a test searches thousands of collected cases and their modules


@pytest.fixture(autouse=True)
def _log_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """What is logged is there when the call returns, and in the test that it belongs to."""
    monkeypatch.setattr(log, "queued", False)


@pytest.fixture(autouse=True)
def _structlog_as_it_was() -> Iterator[None]:
    """The library follows a test that configures structlog: no later test shall be logged so."""
    yield
    if "structlog" in sys.modules:
        sys.modules["structlog"].reset_defaults()


@pytest.fixture(autouse=True)
def _process_as_it_was() -> Iterator[None]:
    """Undo what a command that runs inside a test sets for its whole process."""
    handlers = {number: signal.getsignal(number) for number in _SIGNALS}
    variables = dict(os.environ)
    logger = LOGGER.level, LOGGER.propagate, list(LOGGER.handlers)
    yield
    for number, handler in handlers.items():
        signal.signal(number, handler)
    for name in os.environ.keys() - variables:
        del os.environ[name]
    os.environ.update(variables.items() - os.environ.items())
    level, LOGGER.propagate, LOGGER.handlers[:] = logger
    LOGGER.setLevel(level)


@pytest.fixture
def threads_end() -> Iterator[None]:
    """Require that the library's threads end after the test. Those of earlier tests are not its fault."""
    earlier = set(threading.enumerate())

    def left() -> list[str]:
        return [
            thread.name for thread in {*threading.enumerate()} - earlier if thread.name.startswith("rapid")
        ]

    yield
    wait_until(lambda: not left(), left, within=10)


# What a shell starts in the background ignores the one, what nohup starts the other; tests and their
# processes are interrupted on purpose.
signal.signal(signal.SIGINT, signal.default_int_handler)
if hasattr(signal, "SIGHUP"):
    signal.signal(signal.SIGHUP, signal.SIG_DFL)


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Names:
    """Replace the resolver of host names."""
    names = Names()
    monkeypatch.setattr("rapid._member.transport.resolver.getaddrinfo", names.getaddrinfo)
    return names
