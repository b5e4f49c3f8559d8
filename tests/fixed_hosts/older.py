"""Loads the protocol of release 0.5.0 from the repository's history, to run beside today's in one world."""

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

from rapid.overlay.member import LEVEL_0_5

COMMIT = "c6afac46"
PACKAGE = "rapid_0_5"
COPIED = ("protocol", "detection")
SHARED = (
    *(f"protocol.{name}" for name in ("messages", "outputs", "events", "durable", "options")),
    *(f"detection.{name}" for name in ("alert", "failure_detector")),
)
"""The values that cross the simulated network, or reach the application. Old code ignores new fields."""


def make_node(me, rng, options, **arguments):
    """Create a node of release 0.5.0."""
    return _load()(me, rng, replace(options, level=LEVEL_0_5), **arguments)


@cache
def _load():
    command = ["git", "archive", f"{COMMIT}:rapid", *COPIED]
    root = Path(__file__).parents[2]
    if not shutil.which("git") or (done := subprocess.run(command, cwd=root, capture_output=True)).returncode:
        pytest.skip("needs the repository's history")
    folder = Path(tempfile.mkdtemp())
    atexit.register(shutil.rmtree, folder)
    imports = re.compile(rf"from rapid\.(?!(?:{'|'.join(SHARED)}) )(?={'|'.join(COPIED)})")
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        for entry in filter(tarfile.TarInfo.isfile, archive):
            path = folder / PACKAGE / entry.name
            path.parent.mkdir(parents=True, exist_ok=True)
            source = archive.extractfile(entry).read().decode()
            path.write_text(imports.sub(f"from {PACKAGE}.", source), encoding="utf-8")
    sys.path.append(str(folder))
    return importlib.import_module(f"{PACKAGE}.protocol.node").Node
