"""uv, on the index that pip is told of: ``python -m scripts.uv ARGUMENTS``.

It installs in seconds what takes pip minutes, and it resolves by metadata alone, so that no large wheel is
downloaded.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[1]
BUILD = ROOT / "build" / "compat"
WHEELS = ("--only-binary", ":all:")

UV = Path(sys.executable).with_name("uv")
_VARIABLES = {
    "PIP_INDEX_URL": "UV_DEFAULT_INDEX",
    "PIP_EXTRA_INDEX_URL": "UV_INDEX",
    "PIP_CERT": "SSL_CERT_FILE",
    "PIP_FIND_LINKS": "UV_FIND_LINKS",
}


def surroundings() -> dict[str, str]:
    """The environment variables of uv: those that are set, and else what pip's say."""
    told = {ours: os.environ[pips] for pips, ours in _VARIABLES.items() if pips in os.environ}
    return {"UV_PYTHON_DOWNLOADS": "never"} | told | os.environ


def uv(*arguments: str, given: str | None = None) -> subprocess.CompletedProcess[str]:
    """Run it in the root of the checkout."""
    command = [str(UV), *arguments]
    return subprocess.run(
        command, input=given, cwd=ROOT, env=surroundings(), capture_output=True, text=True, check=False
    )


def unpack(commit: str, folder: Path | None = None, *paths: str) -> Path:
    """Write the files of a commit, or only these paths, into a folder of their own, and return it."""
    source = folder or BUILD / f"source-{commit}"
    shutil.rmtree(source, ignore_errors=True)
    source.mkdir(parents=True)
    archive = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode != 0:
        raise SystemExit(f"this clone has no commit {commit}: fetch the whole history")
    subprocess.run(["tar", "x", "-C", str(source)], input=archive.stdout, check=True)
    return source


if __name__ == "__main__":
    os.execve(UV, [str(UV), *sys.argv[1:]], surroundings())
