"""Packs the package, its libraries and the built peers into one archive for a platform.

The archive has ``source`` (the package and the peers' Python code), ``venv`` (the libraries), ``built`` (one
folder for each peer), and ``java`` if a peer needs it and the host has none.
"""

import io
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from importlib.metadata import distributions
from pathlib import Path

from rapid._base.system.unix import os
from rapid._tools.bench.checkout import PEER_SOURCES, ROOT
from rapid._tools.bench.deployment import with_python
from rapid._tools.bench.hosts.wheels import Platform, library_files, runtime_libraries
from rapid._tools.bench.peers import BUILT, Peer, find_sources
from rapid.errors import RapidError

PLACEHOLDER = "@SOFTWARE@"
"""The text in launcher scripts that a host replaces with the directory of the unpacked archive."""
_JAVA_MODULES = "java.se,jdk.unsupported,jdk.management,jdk.jfr"
_SYSTEM_JAR = re.compile(r"/usr/share/java/[\w.-]+\.jar")

type Files = dict[str, Path | str]
"""Files or the texts of launchers, by their names in the archive."""


@dataclass(slots=True)
class Bundle:
    """The archive of software for the benchmark hosts, with its unpacked ``size``.

    ``missing`` has the reason for each compared system that could not be included.
    """

    file: Path
    size: int = 0
    launchers: list[str] = field(default_factory=list)
    missing: dict[str, str] = field(default_factory=dict)


def pack(peers: Sequence[Peer], source: Path, platform: Platform, scratch: Path) -> Bundle:
    """Write the archive into ``scratch``. ``source`` is the directory that holds the package."""
    bundle = Bundle(scratch / "bundle.tar.gz")
    files = _tree(source / "rapid", "source/rapid")
    files |= _environment("venv", library_files(runtime_libraries(), platform, scratch / "site"), platform)
    for folder in dict.fromkeys(peer.folder for peer in peers if not peer.module):
        try:
            files |= _peer_files(folder, platform, scratch)
        except RapidError as problem:
            bundle.missing |= {peer.name: str(problem) for peer in peers if peer.folder == folder}
    with tarfile.open(bundle.file, "w:gz", compresslevel=1, dereference=True) as archive:
        for name, content in files.items():
            if isinstance(content, str):
                entry = tarfile.TarInfo(name)
                entry.size, entry.mode = len(content.encode()), 0o755
                archive.addfile(entry, io.BytesIO(content.encode()))
                bundle.launchers.append(name)
            elif content.suffix != ".pyc" or content.name.endswith(f".cpython-3{platform.minor}.pyc"):
                archive.add(content, name)
        bundle.size = sum(entry.size for entry in archive.getmembers())
    return bundle


def relocate(command: Sequence[str], software: str) -> list[str]:
    """Return a peer's command for a host that has unpacked the archive into ``software``."""
    moved = with_python(command, f"{software}/venv/bin/python", f"{software}/source")
    return [moved[0].replace(str(BUILT), f"{software}/built"), *moved[1:]]


def _tree(directory: Path, name: str, *, without: str = "") -> Files:
    files: Files = {}
    for parent, folders, names in os.walk(directory):
        folders[:] = [folder for folder in folders if folder != without]
        for file in (Path(parent, each) for each in names):
            if file.is_file():
                files[f"{name}/{file.relative_to(directory)}"] = file
    return files


def _environment(name: str, files: Iterable[tuple[Path, str]], platform: Platform) -> Files:
    return {f"{name}/lib/python3.{platform.minor}/site-packages/{path}": file for file, path in files}


def _peer_files(folder: str, platform: Platform, scratch: Path) -> Files:
    """Return the files of one built peer. Raises RapidError if it cannot run on the platform."""
    built, name = BUILT / folder, f"built/{folder}"
    files = _tree(built, name, without="venv")
    files |= {f"source/{file.relative_to(ROOT)}": file for file in PEER_SOURCES.glob("*.py")}
    files |= {f"source/{file.relative_to(ROOT)}": file for file in (PEER_SOURCES / folder).glob("*.py")}
    if (built / "venv").is_dir():
        installed = distributions(path=[str(path) for path in built.glob("venv/lib/*/site-packages")])
        libraries = [library for library in installed if library.name not in ("pip", "setuptools")]
        pinned = find_sources(folder) / "requirements.txt"
        found = library_files(libraries, platform, scratch / f"site-{folder}", pinned)
        files |= _environment(f"{name}/venv", found, platform)
    for program in (file for file in built.iterdir() if file.is_file() and os.access(file, os.X_OK)):
        content = program.read_bytes()
        if content.startswith(b"#!"):
            files |= _launcher_files(f"{name}/{program.name}", content.decode(), platform, scratch)
        else:
            _require_own_architecture(platform, "it was compiled")
    return files


def _launcher_files(name: str, text: str, platform: Platform, scratch: Path) -> Files:
    """Return a compared system's start script, adapted to a remote host, and the Java files it needs."""
    files: Files = {}
    if not platform.has_java and re.search(r"\bjava\b", text):
        files |= _tree(_build_java(platform, scratch / "java"), "java")
    for jar in map(Path, _SYSTEM_JAR.findall(text)):
        files |= {f"jars/{jar.stem}/{file.name}": file for file in _class_path(jar, set())}
        text = text.replace(str(jar), f"{PLACEHOLDER}/jars/{jar.stem}/*")
    # an archive of classes works only at its original path, and Java would warn on standard output
    text = re.sub(r"-XX:SharedArchiveFile='[^']*'", "", text)
    for here, there in ((BUILT, "built"), (sys.executable, "venv/bin/python"), (ROOT, "source")):
        text = re.sub(rf"(?<=['=:]){re.escape(str(here))}(?=[/':])", f"{PLACEHOLDER}/{there}", text)
    return files | {name: text}


def _class_path(jar: Path, seen: set[Path]) -> Iterator[Path]:
    """Yield a jar and those that its manifest names, recursively."""
    if jar in seen or not jar.is_file():
        return
    seen.add(jar)
    yield jar
    manifest = zipfile.Path(jar, "META-INF/MANIFEST.MF")
    text = manifest.read_text(encoding="utf-8").replace("\n ", "") if manifest.exists() else ""
    for line in re.findall(r"^Class-Path:(.*)", text, re.MULTILINE):
        for other in line.split():
            yield from _class_path(jar.parent / other, seen)


def _build_java(platform: Platform, into: Path) -> Path:
    """Return a Java runtime that was extracted from this machine's JDK."""
    if not into.exists():
        _require_own_architecture(platform, "the host has no Java, and this machine's is")
        if shutil.which("jlink") is None:
            raise RapidError("the host has no Java; install Java there, or a JDK on this machine")
        command = ["jlink", "--add-modules", _JAVA_MODULES, "--no-header-files", "--no-man-pages"]
        done = subprocess.run([*command, "--output", into], capture_output=True, text=True, check=False)
        if done.returncode != 0:
            shutil.rmtree(into, ignore_errors=True)
            raise RapidError(f"the host has no Java, and jlink failed: {(done.stdout + done.stderr).strip()}")
    return into


def _require_own_architecture(platform: Platform, subject: str) -> None:
    if platform.architecture != (own := os.uname().machine):
        raise RapidError(f"{subject} for {own}, not for {platform.architecture}")
