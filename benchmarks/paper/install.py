"""Installs what the parts need. Whatever cannot be installed is named, and the other parts still run."""

import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from importlib.util import find_spec
from pathlib import Path

from benchmarks.paper.plan import CALLS_PYTHON, OURS
from rapid._base.system.unix import os
from rapid._tools.bench.checkout import PEER_SOURCES, ROOT
from rapid._tools.bench.peers import BUILT, build, named
from rapid._tools.bench.progress import Progress

_NETWORKS = {"ip": "iproute2", "nft": "nftables"}
_PROGRAMS = {
    "faults": _NETWORKS,
    "stability": _NETWORKS,
    "noise": _NETWORKS,
    "torchrun": _NETWORKS,
    "publish": {"redis-server": "redis-server"},
    "datastore": _NETWORKS,
    "exclusive": _NETWORKS,
    "discovery": {"nginx": "nginx-light"},
}
"""The Debian package of each program, by part."""
_MODULES = {"publish": "redis", "locks": "kazoo", "setups": "cryptography"}
_WITH_PEERS = {
    "peers",
    "larger",
    "slowed",
    "faults",
    "setups",
    "stability",
    "noise",
    "cold",
    "life",
    "calls",
    "locks",
    "discovery",
    "exclusive",
}


def install(parts: Sequence[str], peers: Sequence[str], pytorch: Path | None = None) -> list[str]:
    """Install programs and build peers. Return a line for each that is missing."""
    programs = {name: package for part in parts for name, package in _PROGRAMS.get(part, {}).items()}
    peers = peers if _WITH_PEERS & set(parts) else ()
    problems = list(_install_programs(programs))
    for module in (module for part, module in _MODULES.items() if part in parts and not find_spec(module)):
        if problem := _run([sys.executable, "-m", "pip", "--disable-pip-version-check", "install", module]):
            problems.append(f"{module}: {problem}")
    if "torchrun" in parts and not (pytorch and pytorch.exists()):
        problems.append("PyTorch: not installed; 'make torchrun' installs it")
    wanted = [named(name) for name in (OURS[0], *peers)]
    with Progress(len(wanted)) as progress:
        missing = build(wanted, progress)
    problems += [f"{name}: {reason}" for name, reason in missing.items()]
    if "calls" in parts and "casty" in peers and "casty" not in missing:
        problems += _create_calls_environment()
    return problems


def _install_programs(programs: dict[str, str]) -> Iterator[str]:
    path = f"{os.environ.get('PATH', '')}:/usr/sbin"
    for name, package in programs.items():
        if shutil.which(name, path=path):
            continue
        is_asked = os.environ.get("INSTALL_SYSTEM_PACKAGES") == "1"
        if not is_asked or os.geteuid() != 0 or not shutil.which("apt-get"):
            yield f"{name}: not installed; on Debian, as root: apt-get install {package}"
        elif problem := _run(
            ["apt-get", "update", "-qq"],
            ["apt-get", "install", "-qq", "--yes", "--no-install-recommends", package],
        ):
            yield f"{name}: {problem}"


def _create_calls_environment() -> Iterator[str]:
    """Install this library beside casty, so that one process can measure the calls of both."""
    folder = CALLS_PYTHON.parents[1]
    pip = [str(CALLS_PYTHON), "-m", "pip", "--disable-pip-version-check", "install", "--quiet"]
    if problem := _run(
        [str(BUILT / "casty" / "venv" / "bin" / "python"), "-m", "venv", str(folder)],
        [*pip, "--require-hashes", "-r", str(PEER_SOURCES / "casty" / "requirements.txt")],
        [*pip, "--editable", str(ROOT)],
    ):
        shutil.rmtree(folder, ignore_errors=True)
        yield f"casty's calls: {problem}"


def _run(*commands: list[str]) -> str | None:
    """Run commands until one fails, and return its last error line."""
    environment = os.environ | {"DEBIAN_FRONTEND": "noninteractive"}
    for command in commands:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=environment, check=False
        )
        if done.returncode != 0:
            return done.stderr.strip().rpartition("\n")[2] or f"{command[0]} exited with {done.returncode}"
    return None
