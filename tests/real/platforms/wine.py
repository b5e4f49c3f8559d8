"""Run a Windows CPython under Debian's Wine: ``python -m tests.real.platforms.wine FOLDER COMMAND...``.

The first call installs everything into the folder. The command runs on a loopback of its own, which refuses
connections as slowly as Windows, and no process outlives it. Its program ``python.exe`` stands for the
Windows interpreter, which imports this checkout. Any other program finds that interpreter's command line in
the variable ``WINDOWS_PYTHON``. With only ``--available``, the status tells whether conda-forge has it.
"""

import argparse
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from scripts.uv import ROOT, WHEELS, uv

from .isolation import DELAY_REFUSALS, isolate

PYTHON = (ROOT / ".python-version").read_text().strip()
WINE, SERVER = "/usr/lib/wine/wine64", "/usr/lib/wine/wineserver"
EXTRAS = ("agent", "bench", "cron", "dns", "fastapi", "opentelemetry", "prometheus")
OTHER_PACKAGES = ("httpx", "markdown-it-py", "tzdata")
SESSION = f"""
PATH="$PATH:/usr/sbin"
{DELAY_REFUSALS}
[ $? = 0 ] && ip link set lo up && {SERVER} -p 2>/dev/null && {WINE} wineboot >/dev/null 2>&1 && "$@"
status=$?; {SERVER} -k; exit $status
"""


def run(home, *command):
    python = [WINE, str(home / "python" / "python.exe")]
    variables = {
        "WINEPREFIX": str(home / "prefix"),
        "WINEDEBUG": "-all",
        # After a crash, Wine's debugger would exit with 0. NumPy needs Microsoft's C library.
        "WINEDLLOVERRIDES": "mscoree,mshtml,winedbg.exe,winemenubuilder.exe=;ucrtbase=n,b",
        "WINEPATH": f"Z:{home}/python/Library/bin",
        "WINDOWS_PYTHON": shlex.join(python),
        "LANG": "C.UTF-8",
        "PYTHONDONTWRITEBYTECODE": "",
    }
    command = [*python, *command[1:]] if command[0] == "python.exe" else command
    # Python does not start under Wine with a file as a standard stream
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(isolate(SESSION, command), env=os.environ | variables, **pipes) as session:
        try:
            session.stdin.close()
            while output := session.stdout.read1():
                sys.stdout.buffer.write(output)
                sys.stdout.flush()
            return session.wait()
        finally:
            session.kill()


def create_environment(folder, *options):
    """Return whether conda could create an environment with the Windows CPython."""
    conda = next(filter(None, map(shutil.which, ("micromamba", "mamba", "conda"))), None)
    if conda is None:
        raise SystemExit("the Windows CPython comes from conda-forge: install micromamba, mamba or conda")
    source = ("--platform", "win-64", "--override-channels", "--channel", "conda-forge")
    command = [conda, "create", "--quiet", "--yes", "--prefix", folder, *source, *options, f"python={PYTHON}"]
    return subprocess.run(command, check=False).returncode == 0


def install_python(folder):
    shutil.rmtree(folder, ignore_errors=True)
    if not create_environment(folder):
        raise SystemExit(f"conda-forge gave no Windows CPython {PYTHON}")
    shutil.rmtree(folder / "lib", ignore_errors=True)  # pip in Linux's layout, which Windows takes for Lib
    (folder / "DLLs" / "_wmi.pyd").unlink()  # its queries crash Wine 8; the module platform does without it


def configure_wine(home):
    (home / "prefix").mkdir(exist_ok=True)
    if run(home, WINE, "winecfg", "-v", "win10") != 0:
        raise SystemExit("Wine does not start; it needs root, or the right to create user namespaces")
    library = home / "prefix/drive_c/windows/system32/bcryptprimitives.dll"
    if not library.exists():  # gRPC's TLS and Rust need ProcessPrng, which Wine 8 has only as RtlGenRandom
        (home / "random.def").write_text("EXPORTS\nProcessPrng = advapi32.SystemFunction036\n")
        subprocess.run(["x86_64-w64-mingw32-as", "-o", "empty.o"], input=b"", cwd=home, check=True)
        link = ["x86_64-w64-mingw32-ld", "--shared", "-e", "0", "-o", library, "empty.o", "random.def"]
        subprocess.run(link, cwd=home, check=True)


def install_packages(folder):
    done = uv(
        *("pip", "install", "--quiet", "--python", sys.executable, "--target", str(folder), *WHEELS),
        *("--python-platform", "windows", "--python-version", PYTHON, "--constraint", "requirements.lock"),
        *("--requirement", "pyproject.toml", *(f"--extra={name}" for name in EXTRAS), "--group=quick"),
        *OTHER_PACKAGES,
    )
    if done.returncode != 0:
        raise SystemExit(done.stderr)
    (folder / "checkout.pth").write_text(f"Z:{ROOT}\n")


def install(home):
    stamp = home / "installed"
    wanted = f"{ROOT} {EXTRAS} {OTHER_PACKAGES}\n{(ROOT / 'requirements.lock').read_text()}"
    if not stamp.exists():
        install_python(home / "python")
        configure_wine(home)
        stamp.touch()
    if stamp.read_text() != wanted:
        install_packages(home / "python" / "Lib" / "site-packages")
        stamp.write_text(wanted)


if __name__ == "__main__":
    if sys.argv[1:] == ["--available"]:
        sys.exit(not create_environment(ROOT / "build" / "windows-trial", "--dry-run"))
    parser = argparse.ArgumentParser(prog="python -m tests.real.platforms.wine", description=__doc__)
    parser.add_argument("folder", type=lambda text: Path(text).resolve())
    parser.add_argument("command", nargs=argparse.PARSER)
    options = parser.parse_args()
    install(options.folder)
    sys.exit(run(options.folder, *options.command))
