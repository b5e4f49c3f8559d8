"""Run a command under an imitation of macOS: ``python -m tests.real.platforms.macos COMMAND...``.

There is no /proc, the only address is 127.0.0.1, and a process begins with a limit of 256 descriptors.
``python``, ``rapid`` and make's targets use an interpreter that lacks what ``elsewhere.py`` lists. The kernel
and all compiled code remain those of Linux. It needs root, or the right to create user namespaces.
"""

import os
import subprocess
import sys
import sysconfig
import tempfile
import venv
from pathlib import Path

from .isolation import isolate

SESSION = """
set -e
ip link set lo up
ip address flush dev lo
ip address add 127.0.0.1/32 dev lo
mount --bind /proc "$VENV/proc"
mount -t tmpfs none /proc
ulimit -S -n 256
"$@"
"""
START = """
import builtins, io, site
from tests.real.platforms.elsewhere import pretend
pretend("macos")
site.addsitedir({packages!r})
# psutil alone reads /proc, in place of the calls of macOS, and begins to do so while it is imported
builtins.open = lambda path, *rest, **options: io.open(path.replace("/proc", {proc!r}), *rest, **options)
import psutil
builtins.open, psutil.PROCFS_PATH = io.open, {proc!r}
"""


def create_environment(folder):
    """Create a virtual environment, which reaches even the processes that get their own PYTHONPATH."""
    venv.create(folder, symlinks=True)
    (folder / "proc").mkdir()
    packages = next(folder.glob("lib/*/site-packages"))
    start = START.format(packages=sysconfig.get_path("purelib"), proc=str(folder / "proc"))
    (packages / "imitation.py").write_text(start)
    (packages / "imitation.pth").write_text(f"{Path(__file__).parents[3]}\nimport imitation\n")
    (folder / "bin/rapid").write_text(f"#!{folder}/bin/python\nfrom rapid.cli import entry\nentry()\n")
    (folder / "bin/rapid").chmod(0o755)
    for stamp in (".made", ".uv", ".installed-cli", ".installed-test", ".installed-dev"):
        (folder / stamp).touch()  # make has nothing to install


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as home:
        create_environment(Path(home))
        variables = {"VENV": home, "PATH": f"{home}/bin:{os.environ['PATH']}:/usr/sbin"}
        sys.exit(subprocess.call(isolate(SESSION, sys.argv[1:]), env=os.environ | variables))
