"""Runs tests with each dependency at its minimum, which for some is below the version of the lock."""

import subprocess
import sys

from scripts.uv import BUILD, ROOT, WHEELS, uv

TESTS = ("tests/proto", "tests/member/transport", "tests/member/runtime/test_cluster.py")


def run():
    """Raise SystemExit if the installation or a test fails."""
    folder = BUILD / "minimums"
    python = str(folder / "bin" / "python")
    install = ("pip", "install", "--quiet", "--python", python, *WHEELS)
    for arguments in (
        ("venv", "--quiet", "--clear", "--python", sys.executable, str(folder)),
        (*install, "--resolution", "lowest-direct", "--requirement", "pyproject.toml", "--group", "quick"),
    ):
        if (done := uv(*arguments)).returncode != 0:
            raise SystemExit(f"uv {' '.join(arguments)} failed:\n{done.stderr}")
    # grpcio-tools, which that file needs, requires the newest protobuf
    options = ("--quiet", "-n", "2", "-p", "no:cacheprovider", "--ignore=tests/proto/test_generated.py")
    if subprocess.run([python, "-m", "pytest", *options, *TESTS], cwd=ROOT, check=False).returncode != 0:
        raise SystemExit("tests fail with the minimum dependencies")
