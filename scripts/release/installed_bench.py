"""``rapid bench`` works outside a checkout: `make check-package` runs this with the installed wheel."""

import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import rapid


def bench(directory: str, arguments: str) -> subprocess.CompletedProcess[str]:
    command = [str(Path(sys.executable).parent / "rapid"), "bench", *arguments.split()]
    variables = os.environ | {"XDG_CACHE_HOME": directory}
    done = subprocess.run(command, cwd=directory, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done


def main() -> None:
    assert "site-packages" in Path(rapid.__file__).parts, "this is the checkout, not the installed package"
    with TemporaryDirectory() as directory:
        peers = "rapid,rapid-embedded,kinship-raised,zookeeper"  # memberlist would need Go, and a minute
        run = bench(directory, f"run bootstrap --nodes 3 --runs 1 --settle 2.5 --peers {peers}")
        assert "3 ok, 1 missing" in run.stdout, run.stdout
        assert "missing: zookeeper: needs a source checkout" in run.stderr, run.stderr
        assert "settling" in run.stderr, f"no progress was shown: {run.stderr}"
        bench(directory, "report")
        page = Path(directory, "bench-report", "index.html").read_text(encoding="utf-8")
        for expected in ("<svg", "times as long", "kinship-raised", "needs a source checkout"):
            assert expected in page, f"the report lacks {expected!r}"
        compared = bench(directory, "compare bench.sqlite bench.sqlite").stdout
        assert "seconds to form the cluster" in compared, compared
    print("rapid bench works from the installed package")


if __name__ == "__main__":
    main()
