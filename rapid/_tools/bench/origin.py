"""Describes the origin of results: the code, the machine, the libraries and the time."""

import hashlib
import json
import platform
import shlex
import subprocess
import sys
import time
from dataclasses import asdict, dataclass
from importlib.metadata import PackageNotFoundError, distribution, version
from typing import NamedTuple

from rapid import __version__
from rapid._tools.bench.checkout import ROOT, digest_sources, is_checkout
from rapid._tools.bench.machine import describe_machine
from rapid.settings import Settings

_LIBRARIES = ("grpcio", "protobuf", "structlog", "uvloop", "xxhash")
BEFORE, AFTER = "before", "after"
LIMIT = 120.0
"""The default timeout of an experiment's step, in seconds. ``--slow`` multiplies it."""


class Circumstances(NamedTuple):
    """Where and how a command ran. Runs under different circumstances are never pooled."""

    machine: str
    python: str
    network: str
    libraries: str
    environment: str
    limit: float | None
    """The value of ``--limit``, or None if it has the default value or was not recorded."""

    def describe(self) -> dict[str, str]:
        """Return a text for each field, which is empty if the field has no content."""
        return {
            "machine": self.machine,
            "python": self.python,
            "network": f"network: {self.network}",
            "libraries": ", ".join(f"{name} {one}" for name, one in json.loads(self.libraries).items()),
            "environment": " ".join(f"{name}={one}" for name, one in json.loads(self.environment).items()),
            "limit": "" if self.limit is None else f"limit {self.limit:g}",
        }


@dataclass(frozen=True, slots=True)
class Origin:
    """The code, machine and command that produced benchmark results, for one version in one invocation.

    ``libraries`` and the default ``settings`` are JSON.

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
    sources: str = ""
    """The digest of the package at the start. This field and the next are empty in formats 1 to 4."""
    environment: str = "{}"
    """The environment variables that affect the members' speed, as JSON."""
    step_limit: float | None = None
    """The value of ``--limit``, if it was given. It decides which slow runs count as failed."""
    side: str = ""
    """``BEFORE`` or ``AFTER`` if this version ran in turn with another, whose ``code`` is ``other_code``."""
    other_code: str = ""
    platform: str = "Linux"
    """The system, whose version is ``kernel``. Formats 1 to 5 were written only on Linux."""

    def find_circumstances(self, slow: float) -> Circumstances:
        """Return the conditions, apart from the code, of a run whose timers are slowed by this factor."""
        limit = None if self.step_limit == LIMIT * slow else self.step_limit
        return Circumstances(self.machine, self.python, self.network, self.libraries, self.environment, limit)

    @property
    def pair(self) -> str:
        """The text "BEFORE against AFTER" if two code versions were compared in turn; otherwise empty."""
        codes = (self.code, self.other_code) if self.side == AFTER else (self.other_code, self.code)
        return " against ".join(codes) if self.side else ""

    @property
    def machine(self) -> str:
        """A description of the machine in one line."""
        return f"{self.cpu}, {self.cores} cores, {self.memory / 2**30:.0f} GiB, {self.platform} {self.kernel}"


def origin(network: str) -> Origin:
    """Return the origin of results that are measured now on this machine. ``network`` is own or shared."""
    code, dirty = _code()
    return Origin(
        begun=time.time(),
        command=shlex.join(["rapid", *sys.argv[1:]]),
        code=code,
        dirty=dirty,
        **describe_machine()._asdict(),
        python=f"{platform.python_implementation()} {platform.python_version()}",
        libraries=json.dumps({name: found for name in _LIBRARIES if (found := _installed(name))}),
        settings=json.dumps(asdict(Settings.lan())),
        network=network,
        sources=digest_sources(ROOT / "rapid"),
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
    except OSError, subprocess.CalledProcessError:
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
