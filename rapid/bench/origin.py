"""Describes the origin of results: the code, the machine, the libraries and the time."""

from __future__ import annotations

import hashlib
import json
import os
import platform
import shlex
import subprocess
import sys
import time
from dataclasses import asdict, dataclass
from importlib.metadata import PackageNotFoundError, distribution, version

from rapid import __version__
from rapid.bench.checkout import ROOT, is_checkout
from rapid.bench.meter import processor_name
from rapid.settings import Settings

_LIBRARIES = ("grpcio", "protobuf", "structlog", "uvloop", "xxhash")


@dataclass(frozen=True, slots=True)
class Origin:
    """One call of ``rapid bench run``. ``libraries`` and ``settings`` are JSON objects.

    ``code`` identifies the sources: the commit, plus a digest of uncommitted changes outside the docs. A
    package without a known commit has its version plus a digest of its sources.
    """

    begun: float
    command: str
    code: str
    dirty: bool
    cpu: str
    cores: int
    memory: int
    kernel: str
    python: str
    libraries: str
    settings: str
    network: str

    @property
    def machine(self) -> str:
        """A description of the machine in one line."""
        return f"{self.cpu}, {self.cores} cores, {self.memory / 2**30:.0f} GiB, Linux {self.kernel}"


def origin(network: str) -> Origin:
    """Return the origin of results that are measured now on this machine. ``network`` is own or shared."""
    code, dirty = _code()
    return Origin(
        begun=time.time(),
        command=shlex.join(["rapid", *sys.argv[1:]]),
        code=code,
        dirty=dirty,
        cpu=processor_name(),
        cores=len(os.sched_getaffinity(0)),
        memory=os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
        kernel=platform.release(),
        python=f"{platform.python_implementation()} {platform.python_version()}",
        libraries=json.dumps({name: found for name in _LIBRARIES if (found := _installed(name))}),
        settings=json.dumps(asdict(Settings.lan())),
        network=network,
    )


def _code() -> tuple[str, bool]:
    """Return the identifier of the sources, and whether they differ from a known commit."""
    # an environment may lie inside another project's repository, whose commit says nothing about this code
    if not (is_checkout() and (ROOT / ".git").exists()):
        commit = _installed_commit()
        return (commit, False) if commit else (_source_digest(), True)
    try:
        commit = _git("rev-parse", "--short=12", "HEAD").decode().strip()
        difference = _git("diff", "HEAD", "--", ":!docs", ":!*.md")
    except (OSError, subprocess.CalledProcessError):
        return _source_digest(), True
    if not difference:
        return commit, False
    return f"{commit}+{hashlib.sha256(difference).hexdigest()[:8]}", True


def _installed_commit() -> str | None:
    """Return the commit that the installer recorded, if the package was installed from a git URL."""
    try:
        recorded = json.loads(distribution("rapid-membership").read_text("direct_url.json") or "{}")
    except PackageNotFoundError:
        return None
    return str(recorded["vcs_info"]["commit_id"])[:12] if "vcs_info" in recorded else None


def _source_digest() -> str:
    digest = hashlib.sha256()
    for file in sorted((ROOT / "rapid").rglob("*.py")):
        digest.update(file.read_bytes())
    return f"{__version__}+{digest.hexdigest()[:8]}"


def _git(*arguments: str) -> bytes:
    return subprocess.run(["git", "-C", str(ROOT), *arguments], capture_output=True, check=True).stdout


def _installed(name: str) -> str | None:
    try:
        return version(name)
    except PackageNotFoundError:
        return None
