"""Loads the protocol of a release from the repository's history, to run beside today's in one world."""

from __future__ import annotations

import atexit
import importlib
import re
import shutil
import sys
import tempfile
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest

from rapid.overlay.member import LEVEL_0_5, LEVEL_0_6
from scripts.uv import unpack

RELEASES = {"0.5.0": ("c6afac46", LEVEL_0_5), "0.6.0": ("e1b5e717", LEVEL_0_6)}
COPIED = ("protocol", "detection")
SHARED = (
    *(f"protocol.{name}" for name in ("messages", "outputs", "events", "durable", "options")),
    *(f"detection.{name}" for name in ("alert", "failure_detector")),
)
"""The values that cross the simulated network, or reach the application. Old code ignores new fields."""


def make_node(me, rng, options, release="0.5.0", **arguments):
    """Create a node of this release."""
    commit, level = RELEASES[release]
    return _load(commit)(me, rng, replace(options, level=level), **arguments)


@cache
def _load(commit):
    package, folder = f"rapid_{commit}", Path(tempfile.mkdtemp())
    atexit.register(shutil.rmtree, folder)
    try:
        unpack(f"{commit}:rapid", folder / package, *COPIED)
    except (SystemExit, FileNotFoundError):
        pytest.skip("needs git and the repository's history")
    imports = re.compile(rf"from rapid\.(?!(?:{'|'.join(SHARED)}) )(?={'|'.join(COPIED)})")
    for path in folder.rglob("*.py"):
        path.write_text(imports.sub(f"from {package}.", path.read_text(encoding="utf-8")), encoding="utf-8")
    sys.path.append(str(folder))
    return importlib.import_module(f"{package}.protocol.node").Node
