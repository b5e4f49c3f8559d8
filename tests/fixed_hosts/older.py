"""Loads the protocol of a release from the repository's history, to run beside today's in one world."""

from __future__ import annotations

import atexit
import importlib
import io
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest

from rapid.overlay.member import LEVEL_0_5, LEVEL_0_6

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
    package, command = f"rapid_{commit}", ["git", "archive", f"{commit}:rapid", *COPIED]
    root = Path(__file__).parents[2]
    if not shutil.which("git") or (done := subprocess.run(command, cwd=root, capture_output=True)).returncode:
        pytest.skip("needs the repository's history")
    folder = Path(tempfile.mkdtemp())
    atexit.register(shutil.rmtree, folder)
    imports = re.compile(rf"from rapid\.(?!(?:{'|'.join(SHARED)}) )(?={'|'.join(COPIED)})")
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        for entry in filter(tarfile.TarInfo.isfile, archive):
            path = folder / package / entry.name
            path.parent.mkdir(parents=True, exist_ok=True)
            source = archive.extractfile(entry).read().decode()
            path.write_text(imports.sub(f"from {package}.", source), encoding="utf-8")
    sys.path.append(str(folder))
    return importlib.import_module(f"{package}.protocol.node").Node
