"""Provides Python libraries for a host, which needs neither pip nor the internet."""

import subprocess
import sys
from collections.abc import Iterator, Sequence
from importlib.metadata import Distribution, PackageNotFoundError, distribution
from pathlib import Path
from typing import NamedTuple

from packaging import tags
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

from rapid._tools.bench.hosts.remote.machine import Facts
from rapid.errors import RapidError

_LEGACY_TAGS = {17: "manylinux2014", 12: "manylinux2010", 5: "manylinux1"}


class Platform(NamedTuple):
    """The properties of a host that decide which software it gets."""

    minor: int
    architecture: str
    glibc: str
    has_java: bool

    @classmethod
    def of(cls, facts: Facts) -> Platform:
        return cls(facts["minor"], facts["architecture"], facts["glibc"], facts["has_java"])

    def wheel_platforms(self) -> list[str]:
        """Return the platform tags of the wheels that run here, the best first."""
        if not self.glibc:
            return [f"musllinux_1_{minor}_{self.architecture}" for minor in (2, 1)]
        names = []
        for minor in range(int(self.glibc.split(".")[1]), 4, -1):
            names += [f"manylinux_2_{minor}", *([_LEGACY_TAGS[minor]] if minor in _LEGACY_TAGS else [])]
        return [f"{name}_{self.architecture}" for name in names]

    def accepts(self, installed: Distribution) -> bool:
        """Return whether the files of an installed library also work on this platform."""
        version, platforms = (3, self.minor), self.wheel_platforms()
        accepted = {
            *tags.cpython_tags(version, [f"cp3{self.minor}"], platforms),
            *tags.compatible_tags(version, platforms=platforms),
        }
        lines = (installed.read_text("WHEEL") or "").splitlines()
        own = [tags.parse_tag(line[4:].strip()) for line in lines if line.startswith("Tag:")]
        (pythons,) = installed.metadata.get_all("Requires-Python", [""])
        is_supported = f"3.{self.minor}" in SpecifierSet(pythons)
        return is_supported and installed.files is not None and any(accepted & found for found in own)


def runtime_libraries() -> list[Distribution]:
    """Return the installed libraries that a member of this package uses."""
    found: dict[str, Distribution] = {}
    pending = [distribution("rapid-membership")]
    while pending:
        for requirement in map(Requirement, pending.pop().requires or ()):
            if requirement.name == "cryptography":  # members on other hosts never encrypt
                continue
            if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
                try:
                    library = distribution(requirement.name)
                except PackageNotFoundError:
                    raise RapidError(f"{requirement.name} is not installed; reinstall the package") from None
                if found.setdefault(library.name, library) is library:
                    pending.append(library)
    return list(found.values())


def library_files(
    libraries: Sequence[Distribution], platform: Platform, scratch: Path, pinned: Path | None = None
) -> Iterator[tuple[Path, str]]:
    """Yield the libraries' files for a platform, each with its path below ``site-packages``.

    The installed files are used if they fit. Otherwise pip fetches the same versions into ``scratch``, from
    the requirements file ``pinned`` if there is one. Raises RapidError if that fails.
    """
    if all(map(platform.accepts, libraries)):
        for library in libraries:
            for file in library.files or ():
                if ".." not in file.parts and (path := Path(str(file.locate()))).is_file():
                    yield path, str(file)
        return
    wanted = ["-r", str(pinned)] if pinned else [f"{each.name}=={each.version}" for each in libraries]
    command = [
        *(sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"),
        *("--no-deps", "--no-compile", "--only-binary=:all:", f"--python-version=3.{platform.minor}"),
        *(f"--platform={name}" for name in platform.wheel_platforms()),
        f"--target={scratch}",
        *wanted,
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        cause = done.stderr.strip().rpartition("\n")[2]
        raise RapidError(
            f"pip found no libraries for Python 3.{platform.minor} on {platform.architecture}: {cause}"
        )
    yield from ((file, str(file.relative_to(scratch))) for file in scratch.rglob("*") if file.is_file())
