"""Starts and signals the processes of ``worker.py``, and collects their logs in one folder."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from . import worker

ROOT = Path(__file__).parents[3]
ACTIONS = "actions"
"""The name of the log with everything that was done to the processes and to the network."""


class Workers:
    """At most one process on each numbered host. A process is named ``HOST-COUNT``."""

    def __init__(self, folder):
        self.folder = folder
        self.running = {}
        """The name and the ``Popen`` of the process on each host."""
        self.stopped = set()
        self.log = Log(folder)
        self._started = 0
        folder.mkdir(parents=True)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        for host in list(self.running):
            self.kill(host)

    def record(self, kind, **fields):
        with (self.folder / f"{ACTIONS}.jsonl").open("a") as file:
            print(json.dumps({"t": time.monotonic(), "kind": kind, **fields}), file=file)

    def start(self, host, options, source=ROOT, wrap=lambda *command: command, program=worker.__file__):
        """Start a worker with the library in the folder ``source``, and return its name."""
        self._started += 1
        name = f"{host}-{self._started}"
        self.record("start", process=name, host=host)
        with (self.folder / f"{name}.jsonl").open("w") as out, (self.folder / f"{name}.log").open("w") as err:
            process = subprocess.Popen(
                wrap(sys.executable, "-P", program, json.dumps(options)),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                env=os.environ | {"PYTHONPATH": str(source)},
            )
        self.running[host] = name, process
        return name

    def kill(self, host):
        self._signal(host, "kill", signal.SIGKILL).wait()
        self.reap()

    def terminate(self, host):
        self._signal(host, "terminate", signal.SIGTERM)

    def stop(self, host):
        self._signal(host, "stop", signal.SIGSTOP)
        self.stopped.add(host)

    def resume(self, host):
        self._signal(host, "resume", signal.SIGCONT)
        self.stopped.discard(host)

    def _signal(self, host, kind, number):
        name, process = self.running[host]
        self.record(kind, process=name)
        process.send_signal(number)
        return process

    def reap(self):
        for host, (name, process) in list(self.running.items()):
            if process.poll() is not None:
                self.record("exit", process=name, status=process.returncode)
                del self.running[host]
                self.stopped.discard(host)

    def wait(self, seconds, condition=lambda: False):
        """Follow the logs until the condition holds or the time is over. Return whether it holds."""
        deadline = time.monotonic() + seconds
        while True:
            self.reap()
            self.log.read()
            if condition():
                return True
            if time.monotonic() >= deadline:
                return False
            time.sleep(0.1)

    def views(self):
        """Return the newest view of each running process, or None for one without."""
        return [self.log.newest.get((name, "view")) for name, _ in self.running.values()]

    def agree(self):
        """Whether all running processes hold one view of exactly themselves."""
        views = self.views()
        return (
            all(views)
            and len({(view["cluster"], view["version"]) for view in views}) == 1
            and set(views[0]["members"].values()) == {view["me"] for view in views}
        )

    def owners(self, since):
        """Return for each item the processes that have made a step on it since that time."""
        found = {item: set() for item in worker.ITEMS}
        for (process, item), at in self.log.last_steps.items():
            if at >= since and item in found:
                found[item].add(process)
        return found

    def at_work(self):
        """Whether each item had exactly one worker during the last second."""
        return all(len(owners) == 1 for owners in self.owners(time.monotonic() - 1).values())


class Log:
    """The entries of all logs in a folder. Each has the time ``t``, its ``kind`` and mostly a ``process``."""

    def __init__(self, folder):
        self._folder = folder
        self._offsets = {}
        self._entries = []
        self.newest = {}
        """The newest entry by process and kind."""
        self.last_steps = {}
        """The time of the newest step by process and item."""

    def read(self):
        for path in self._folder.glob("*.jsonl"):
            offset = self._offsets.get(path, 0)
            if path.stat().st_size == offset:
                continue
            with path.open("rb") as file:
                file.seek(offset)
                lines = file.read().split(b"\n")[:-1]
            self._offsets[path] = offset + sum(len(line) + 1 for line in lines)
            for entry in map(json.loads, lines):
                if path.stem != ACTIONS:
                    entry["process"] = path.stem
                self._entries.append(entry)
                self.newest[entry.get("process"), entry["kind"]] = entry
                if entry["kind"] == "step":
                    self.last_steps[entry["process"], entry["item"]] = entry["t"]

    def entries(self):
        """Return all entries so far, ordered by time."""
        self.read()
        return sorted(self._entries, key=lambda entry: entry["t"])
