"""A pytest plugin: put ``pytest_plugins = ["rapid.testing.fixtures"]`` in ``conftest.py``."""

import argparse
import re
from collections.abc import Generator, Iterator
from typing import Any

import pytest

from rapid.testing.network import Network
from rapid.testing.run_log import discard_output
from rapid.testing.seeds import chosen_seed


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that choose the seeds of tests in virtual time."""
    group = parser.getgroup("rapid", "tests in virtual time")
    group.addoption(
        "--rapid-seeds",
        type=_parse_seeds,
        metavar="COUNT|FIRST-LAST",
        help="run each @rapid.testing.virtual test with this many seeds from 0 on, or with this range",
    )
    group.addoption(
        "--rapid-seed",
        dest="rapid_seeds",
        type=_parse_seed,
        metavar="SEED[,SEED...]",
        help="run each @rapid.testing.virtual test with these seeds alone",
    )


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Parametrize a virtual-time test by seed, so that each seed gets fresh fixtures."""
    if (seeds := getattr(metafunc.function, "rapid_seeds", None)) is not None:
        seeds = metafunc.config.getoption("rapid_seeds") or seeds
        metafunc.fixturenames.append("_rapid_seed")
        metafunc.parametrize("_rapid_seed", seeds, ids="seed{}".format)


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> Generator[None, object, object]:
    """Tell a test in virtual time its seed, and say how to repeat it when it fails."""
    seed: Any = pyfuncitem.callspec.params.get("_rapid_seed") if hasattr(pyfuncitem, "callspec") else None
    capture = pyfuncitem.config.pluginmanager.get_plugin("capturemanager")
    try:
        with chosen_seed.set(seed), discard_output.set(getattr(capture, "read_global_capture", lambda: None)):
            return (yield)
    except BaseException as error:
        if seed is not None:
            error.add_note(f"to repeat this run: pytest --rapid-seed {seed} '{pyfuncitem.nodeid}'")
        raise


@pytest.fixture
def rapid_network() -> Iterator[Network]:
    """Provide a :class:`rapid.testing.Network`, and close its members after the test."""
    # a plain fixture works with pytest-asyncio, with anyio and with asyncio.run()
    with Network() as network:
        yield network


def _parse_seeds(text: str) -> range:
    # no commas: 17,123 may be meant as two seeds
    found = re.fullmatch(r"(?:(\d+) ?(?:-|\.\.) ?)?(\d+)", re.sub(r"_(?=\d{3}\b)", "", text.strip()))
    if found and (seeds := range(int(found[1]), int(found[2]) + 1) if found[1] else range(int(found[2]))):
        return seeds
    raise argparse.ArgumentTypeError(
        f"invalid seeds {text!r}: expected a count, or a range as 100-199; for a list, use --rapid-seed"
    )


def _parse_seed(text: str) -> list[int]:
    parts = text.replace(",", " ").split()
    if not parts or not all(part.isdecimal() for part in parts):
        raise argparse.ArgumentTypeError(f"invalid seed {text!r}: expected whole numbers, as 17 or 17,123")
    return list(dict.fromkeys(map(int, parts)))
