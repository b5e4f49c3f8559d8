"""Install the checkout and the newest release of each host in one environment, and run the checks."""

import argparse
import subprocess
import sys
from pathlib import Path

from tests.neighbours.__main__ import ISOLATED, can_isolate, run_uv
from tests.support.processes import ROOT

ENVIRONMENT = ROOT / "build" / "hosts"
PACKAGES = (
    *("gevent", "eventlet", "gunicorn", "uvloop", "freezegun", "time-machine", "sentry-sdk", "coverage"),
    *("debugpy", "ipykernel", "flask", "django", "fastapi", "uvicorn"),
    "pyuwsgi",  # uWSGI's own build as a wheel, which needs no compiler
)


def main():
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other arguments go to pytest.")
    parser.add_argument("--installed", action="store_true", help="use the environment of the last run")
    options, for_pytest = parser.parse_known_args()
    if not options.installed:
        run_uv("venv", "--clear", "--python", sys.executable, ENVIRONMENT)
        run_uv("pip", "install", "--python", ENVIRONMENT, "--upgrade", "-e", ".[kubernetes]", *PACKAGES)
    command = [sys.executable, "-m", "pytest", *sorted(Path(__file__).parent.glob("check_*.py")), *for_pytest]
    return subprocess.call([*ISOLATED, *command] if can_isolate() else command, cwd=ROOT)


if __name__ == "__main__":
    sys.exit(main())
