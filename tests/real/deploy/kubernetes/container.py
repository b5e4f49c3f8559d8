"""Stands in for the container runtime and the image: runs this checkout's code in a bubblewrap sandbox."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from rapid._tools.bench.checkout import ROOT
from rapid._tools.bench.namespaces import Namespace

CONTAINERFILE = (ROOT / "deploy" / "Containerfile").read_text(encoding="utf-8")
ENTRYPOINT: list[str] = json.loads(re.findall(r"^ENTRYPOINT (.*)", CONTAINERFILE, re.MULTILINE)[0])
COPIED: list[tuple[str, str]] = re.findall(r"^COPY (deploy/\S+) (\S+)", CONTAINERFILE, re.MULTILINE)
"""The files that the image takes from deploy/, each with its path in the image."""
IMAGE_ENVIRONMENT = {"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin", "PYTHONUNBUFFERED": "1"}
_IMAGE_PATHS = ("/usr", "/bin", "/lib", "/lib64", sys.base_prefix, sys.prefix, str(ROOT / "rapid"))


class Mount(NamedTuple):
    source: Path
    target: str
    read_only: bool = True


class Container:
    """A process that is PID 1 of its own namespace, with a read-only root and an unprivileged user.

    It ends when the thread that created it ends.
    """

    def __init__(
        self,
        command: Sequence[str],
        *,
        environment: Mapping[str, str],
        mounts: Sequence[Mount],
        network: Namespace,
        hostname: str,
        user: int,
        group: int,
        log: Path,
    ) -> None:
        self._environment = {**IMAGE_ENVIRONMENT, **environment}
        self._as_user = [
            "setpriv",
            f"--reuid={user}",
            f"--regid={group}",
            "--clear-groups",
            "--pdeathsig=KILL",
        ]
        self._log = log
        image = [Mount(Path(path), path) for path in _IMAGE_PATHS if Path(path).exists()]
        image += [Mount(ROOT / source, target) for source, target in COPIED]
        sandbox = ["bwrap", "--unshare-pid", "--as-pid-1", "--unshare-uts", "--hostname", hostname]
        sandbox += ["--die-with-parent", "--cap-add", "CAP_SETUID", "--cap-add", "CAP_SETGID"]
        for source, target, read_only in [*image, *mounts]:
            # --dir makes the parent directories readable for the container's user
            sandbox += ["--dir", str(Path(target).parent)]
            sandbox += ["--ro-bind" if read_only else "--bind", str(source), target]
        sandbox += ["--proc", "/proc", "--dev", "/dev", "--remount-ro", "/", "--chdir", "/", "--clearenv"]
        for name, value in self._environment.items():
            sandbox += ["--setenv", name, value]
        reading, writing = os.pipe()
        with open(reading) as information, log.open("ab") as output:
            self._process = subprocess.Popen(
                network.command(*sandbox, "--info-fd", str(writing), *self._as_user, *command),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                pass_fds=[writing],
            )
            os.close(writing)
            text = information.read()
        assert text, f"the sandbox did not start: {log.read_text()}"
        self._pid = int(json.loads(text)["child-pid"])

    @property
    def status(self) -> int | None:
        """The exit status, or None while the container runs."""
        return self._process.poll()

    def execute(self, command: Sequence[str], timeout: float) -> int:
        """Run another command in the container, and return its exit status."""
        variables = [f"{name}={value}" for name, value in self._environment.items()]
        enter = ["nsenter", f"--target={self._pid}", "--mount", "--pid", "--net", "--uts", "--"]
        with self._log.open("ab") as output:
            whole = [*enter, "env", "-i", *variables, *self._as_user, *command]
            return subprocess.run(
                whole, stdout=output, stderr=output, timeout=timeout, check=False
            ).returncode

    def stop(self, grace: float) -> bool:
        """Send SIGTERM, and SIGKILL after ``grace`` seconds. Return whether SIGTERM was enough."""
        self._send(signal.SIGTERM)
        try:
            self._process.wait(grace)
        except subprocess.TimeoutExpired:
            self.kill()
            return False
        return True

    def freeze(self) -> None:
        for child in Path(f"/proc/{self._pid}/task/{self._pid}/children").read_text().split():
            os.kill(int(child), signal.SIGSTOP)  # the program, if PID 1 is an init
        self._send(signal.SIGSTOP)

    def kill(self) -> None:
        self._send(signal.SIGKILL)
        self._process.wait()

    def _send(self, number: int) -> None:
        if self.status is None:
            with suppress(ProcessLookupError):
                os.kill(self._pid, number)
