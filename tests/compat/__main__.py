"""Try the library beside the last release and with other dependencies; ``make compat`` runs this."""

import argparse
from pathlib import Path

from . import beside, minimums, rolling

PARTS = ("beside", "rolling", "minimums")


def main() -> None:
    """Raise SystemExit when any of it fails."""
    parser = argparse.ArgumentParser(prog="python -m tests.compat", description=__doc__)
    parser.add_argument("--verify", action="store_true", help="only a large cluster, and all packages")
    parser.add_argument(
        "--old-python", type=Path, help="runs the last release, and has its dependencies (default: this one)"
    )
    parser.add_argument("--only", choices=PARTS, nargs="+", default=PARTS, help="some parts of it")
    options = parser.parse_args()
    if "beside" in options.only:
        print("packages beside the library:", flush=True)
        beside.run(beside.PACKAGES if options.verify else beside.PACKAGES[:1])
    if "rolling" in options.only:
        rolling.run(large=options.verify, old_python=options.old_python)
    if "minimums" in options.only and not options.verify:
        minimums.run()


if __name__ == "__main__":
    main()
