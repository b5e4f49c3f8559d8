"""Tells a source checkout from an installed package, and identifies the sources of a package."""

import hashlib
import os
import time
from math import inf
from pathlib import Path

ROOT = Path(__file__).parents[3]
"""The directory that holds the package: a checkout, or ``site-packages``."""
PEER_SOURCES = ROOT / "benchmarks" / "peers"
"""The sources and build scripts of the peers that only a checkout has."""


def is_checkout() -> bool:
    """Return whether the package runs from a source tree, as it does after an editable install."""
    return (ROOT / "pyproject.toml").is_file() and PEER_SOURCES.is_dir()


def find_other_checkout() -> Path | None:
    """Return the checkout around the working directory, if its sources differ from the running package's."""
    here = Path.cwd()
    # unlike pathlib, os.path also answers for a directory that this user may not search
    checkouts = (one for one in (here, *here.parents) if os.path.isdir(one / PEER_SOURCES.relative_to(ROOT)))
    found = next((one for one in checkouts if os.path.isfile(one / "rapid" / "__init__.py")), None)
    return found if found and digest_sources(found / "rapid") != digest_sources(ROOT / "rapid") else None


def digest_sources(package: Path, since: float = inf) -> str:
    """Return a digest of a package's modules, without the harness, which is the same for all versions.

    If a module was written after the unix time ``since``, a process may have imported either of its versions.
    The result then ends with ``+edited``.
    """
    digest, is_edited = hashlib.sha256(), False
    for file in sorted(package.rglob("*.py")):
        name = file.relative_to(package)
        if not name.as_posix().startswith(("bench/", "_tools/bench/")) and file.is_file():
            digest.update(f"{name.as_posix()}\0".encode() + file.read_bytes())
            is_edited |= since < file.stat().st_mtime <= time.time()
    return digest.hexdigest()[:12] + ("+edited" if is_edited else "")
