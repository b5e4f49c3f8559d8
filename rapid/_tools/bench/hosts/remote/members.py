"""The processes of one run on a host."""

import json
import shutil
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from rapid._base.system.unix import os, signal
from rapid._tools.bench.hosts.remote.packet_filter import PacketFilter
from rapid._tools.bench.hosts.remote.workspace import Workspace

_UNUSED_FIELDS = ("joined", "updated", "view")
"""Fields of a report that no result needs. With them, N members would send N times N addresses."""
_ERROR_LINES = 20


class Members:
    """Starts and signals processes, and passes their reports and exits to ``send``.

    The controller identifies each process by a key. ``late`` is the longest delay of a scheduled action.
    """

    def __init__(self, workspace: Workspace, label: str, send: Callable[..., None]) -> None:
        self.late = 0.0
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.filter: PacketFilter | None = None
        self._workspace = workspace
        self._send = send
        self._signalled: set[int] = set()
        self._readers: list[threading.Thread] = []
        self._logs = workspace.logs / label
        self._directory = workspace.path / "run"
        self._logs.mkdir(parents=True, exist_ok=True)
        self._directory.mkdir()

    def launch(self, key: int, command: list[str], address: str, faulty: bool) -> None:
        """Start a process in its own process group. Its output is appended to the log of its address."""
        group = None
        if faulty:
            self.filter = PacketFilter(self._workspace.claim_table(), address)
            group = self.filter.group
        log_file = self._logs / f"{address.replace(':', '-')}.log"
        with log_file.open("ab") as errors:
            self.processes[key] = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                cwd=self._directory,
                env=self._workspace.environment(),
                start_new_session=True,
                group=group,
            )
        reader = threading.Thread(target=self._follow, args=(key, address, log_file), daemon=True)
        reader.start()
        self._readers.append(reader)

    def release(self, keys: list[int], at: float | None) -> None:
        """Let these waiting processes join, by a line on their standard input, at the time ``at`` or now."""
        self._at(at, keys, self._release)

    def signal(self, keys: list[int], number: int, at: float | None) -> None:
        """Send a signal to the process groups, at this time or now."""
        self._at(at, keys, lambda key: self._signal(key, number))

    def end(self) -> None:
        """Kill all processes, and remove all traces of the run except its logs."""
        self.signal(list(self.processes), signal.SIGKILL, None)
        for reader in self._readers:
            reader.join()
        self._workspace.release_table()
        shutil.rmtree(self._directory)

    def _at(self, at: float | None, keys: list[int], action: Callable[[int], None]) -> None:
        if at is not None:
            time.sleep(max(0.0, at - time.time()))
        for key in keys:
            action(key)
        if at is not None:
            self.late = max(self.late, time.time() - at)

    def _release(self, key: int) -> None:
        pipe = self.processes[key].stdin
        assert pipe is not None, "it is a pipe"
        # the reader reports a process that has ended
        with suppress(BrokenPipeError, ValueError):
            os.write(pipe.fileno(), b"\n")

    def _signal(self, key: int, number: int) -> None:
        self._signalled.add(key)
        if self.processes[key].returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self.processes[key].pid, number)

    def _follow(self, key: int, address: str, log_file: Path) -> None:
        try:
            with self.processes[key] as process, log_file.open("ab", buffering=0) as copy:
                assert process.stdout is not None, "it is a pipe"
                for line in process.stdout:
                    report = _condense(line)
                    self._send(event="report", key=key, report=report)
                    copy.write(json.dumps(report).encode() + b"\n")
                status = process.wait()
            errors = log_file.read_text(errors="replace").splitlines()[-_ERROR_LINES:] if status > 0 else []
        except OSError as problem:
            self._send(event="problem", cause=f"cannot write {log_file}: {problem.strerror}")
            return
        if status == -signal.SIGKILL and key not in self._signalled:
            self._send(event="problem", cause=f"the system killed {address}; the memory may be full")
        self._send(event="exit", key=key, status=status, errors=errors)


def _condense(line: bytes) -> Any:
    """Return a report without its unused fields, or the line itself if it is not a report."""
    try:
        return {name: value for name, value in json.loads(line).items() if name not in _UNUSED_FIELDS}
    except ValueError, AttributeError:
        return line.decode(errors="replace")
