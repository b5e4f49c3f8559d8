"""A tag names the version that is released: ``python -m scripts.release.tag vX.Y.Z`` checks it.

With ``--write`` it first sets that version in every file that names it. It imports nothing of the library, so
that it works where nothing is installed.
"""

import argparse
import re
import sys
from datetime import date
from pathlib import Path

ROOT = Path(__file__).parents[2]


def version(root: Path = ROOT) -> str:
    """The version that is built."""
    text = (root / "rapid" / "__init__.py").read_text(encoding="utf-8")
    (found,) = re.findall(r'^__version__ = "(.+)"$', text, re.MULTILINE)
    return str(found)


def headings(root: Path = ROOT) -> dict[str, str]:
    """Each section of the changelog, in order, with its date; without one it is empty."""
    text = (root / "CHANGELOG.md").read_text(encoding="utf-8")
    return dict(re.findall(r"^## \[(.+?)\](?: - (\d{4}-\d\d-\d\d))?$", text, re.MULTILINE))


def cited(root: Path = ROOT) -> str:
    """The version in CITATION.cff."""
    text = (root / "CITATION.cff").read_text(encoding="utf-8")
    (found,) = re.findall(r"^version: (.+)$", text, re.MULTILINE)
    return str(found)


def write(new: str, root: Path = ROOT) -> None:
    """Set the version. A release also gets the citation, and the changelog's unreleased entries."""

    def replace(file: Path, pattern: str, text: str) -> None:
        before = file.read_text(encoding="utf-8")
        if (after := re.sub(pattern, text, before, flags=re.MULTILINE)) != before:
            file.write_text(after, encoding="utf-8")

    if not re.fullmatch(r"\d+\.\d+\.\d+(\.dev\d+)?", new):
        raise SystemExit(f"invalid version {new!r}: expected X.Y.Z or X.Y.Z.dev0")
    old = re.escape(version(root))
    replace(root / "rapid" / "__init__.py", r'^__version__ = ".+"$', f'__version__ = "{new}"')
    for pattern in ("README.md", "docs/**/*.md", "deploy/**/*.md", "deploy/**/*.y*ml"):
        for file in root.glob(pattern):
            replace(file, rf"(rapid-agent:|rapid_membership-){old}", rf"\g<1>{new}")
    if ".dev" not in new:
        replace(root / "CITATION.cff", r"^version: .+$", f"version: {new}")
        if new not in headings(root):
            replace(root / "CHANGELOG.md", r"^## \[Unreleased\]$", rf"\g<0>\n\n## [{new}] - {date.today()}")


def problems(tag: str, root: Path = ROOT) -> list[str]:
    """Why this tag must not be released."""
    built = version(root)
    found = []
    if tag != f"v{built}":
        found.append(f"the tag is {tag!r}, but rapid/__init__.py has {built!r}: tag v{built}, or change it")
    if not headings(root).get(built):
        found.append(f"CHANGELOG.md has no section with a date for {built}: ## [{built}] - YYYY-MM-DD")
    if cited(root) != built:
        found.append(f"CITATION.cff has version {cited(root)!r}: write {built!r}")
    return found


def main(tag: str, root: Path = ROOT, *, writes: bool = False) -> int:
    """Print what is wrong; the exit status is 1 then, else 0."""
    if writes:
        write(tag.removeprefix("v"), root)
        if ".dev" in tag:
            return 0
    found = problems(tag, root)
    for problem in found:
        print(problem, file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m scripts.release.tag", description=__doc__)
    parser.add_argument("tag", metavar="vX.Y.Z")
    parser.add_argument("--write", action="store_true", help="set the version; also vX.Y.Z.dev0")
    options = parser.parse_args()
    sys.exit(main(options.tag, writes=options.write))
