"""``rapid bench`` works outside a checkout: `make check-package` runs this with the installed wheel."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import rapid
from rapid.bench.peers import PEERS


def bench(directory: str, arguments: str) -> subprocess.CompletedProcess[str]:
    command = [str(Path(sys.executable).parent / "rapid"), "bench", *arguments.split()]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done


def main() -> None:
    assert "site-packages" in Path(rapid.__file__).parts, "this is the checkout, not the installed package"
    with TemporaryDirectory() as directory:
        run = bench(directory, "run bootstrap --nodes 3 --runs 1 --settle 2.5 --peers all")
        assert f"3 ok, {len(PEERS) - 3} missing" in run.stdout, run.stdout
        assert "missing: memberlist: needs a source checkout" in run.stderr, run.stderr
        assert "settling" in run.stderr, f"no progress was shown: {run.stderr}"
        bench(directory, "report")
        page = Path(directory, "bench-report", "index.html").read_text(encoding="utf-8")
        for expected in ("<svg", "rapid-embedded", "needs a source checkout"):
            assert expected in page, f"the report lacks {expected!r}"
        compared = bench(directory, "compare bench.sqlite bench.sqlite").stdout
        assert "seconds until all see all" in compared, compared
    print("rapid bench works from the installed package")


if __name__ == "__main__":
    main()
