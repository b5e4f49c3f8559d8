"""Install the wheel and the newest release of each neighbour or host, and run the checks."""

import argparse
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from scripts.uv import ROOT, uv
from tests.real.platforms.isolation import unshare

from .catalogue import CATALOGUE, ENVIRONMENTS, FURTHER, TOOLS

# only loopback, no host name to look up, and no process that outlives the checks
ISOLATED = [
    *unshare("--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"),
    *("sh", "-ec", 'ip link set lo up; hostname localhost; "$@"; exit', "sh"),
]


def run_uv(*arguments):
    done = uv(*map(str, arguments))
    if done.returncode:
        sys.exit(done.stderr)
    return done.stdout


def install(name, wheel):
    neighbour, folder = CATALOGUE[name], ENVIRONMENTS / name
    packages = neighbour.packages.split()
    run_uv("venv", "--clear", "--python", sys.executable, folder)
    wanted = [f"{wheel}[{neighbour.extra}]", "uvicorn", "websockets", *packages]
    run_uv("pip", "install", "--python", folder, "--upgrade", *wanted)
    if neighbour.at_start:
        (next(folder.glob("lib/*/site-packages")) / "neighbour.pth").write_text(neighbour.at_start)
    shown = run_uv("pip", "show", "--python", folder, re.split(r"[<[]", packages[0])[0])
    print(f"{name}:", *(line.split()[1] for line in shown.splitlines()[:2]), flush=True)


def can_isolate():
    try:
        return subprocess.run([*ISOLATED, "true"], check=False).returncode == 0
    except FileNotFoundError:
        return False


def main():
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other arguments go to pytest.")
    parser.add_argument("--only", nargs="+", choices=CATALOGUE, default=sorted(TOOLS.keys() - FURTHER))
    parser.add_argument("--verify", dest="only", action="store_const", const=FURTHER, help="the other tools")
    parser.add_argument("--wheel", type=Path, help="try this wheel in place of the checkout")
    parser.add_argument("--installed", action="store_true", help="use the environments of the last run")
    options, for_pytest = parser.parse_known_args()
    if not options.installed:
        with tempfile.TemporaryDirectory() as folder:
            if not options.wheel:
                run_uv("build", "--wheel", "--out-dir", folder)
            for name in options.only:
                install(name, (options.wheel or next(Path(folder).glob("*.whl"))).resolve())
    files = sorted({file for name in options.only for file in CATALOGUE[name].checks})
    command = [sys.executable, "-m", "pytest", *files, "--verbose", *for_pytest]
    if can_isolate():
        command = [*ISOLATED, *command]
    else:
        print("no namespaces here: only their settings keep the neighbours on loopback", file=sys.stderr)
    return subprocess.call(["env", f"NEIGHBOURS={' '.join(options.only)}", *command], cwd=ROOT)


if __name__ == "__main__":
    sys.exit(main())
