"""The controller's connection to the worker on one host."""

import itertools
import json
import os
import shlex
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NamedTuple

from rapid._base.system.unix import select
from rapid._tools.bench.deployment import HostError
from rapid._tools.bench.hosts.inventory import Login
from rapid._tools.bench.hosts.remote.worker import HEARTBEAT, PREFIX

SILENCE = 15.0
"""A host counts as lost after this many seconds without a sign of life."""
WORKER_MODULES = (
    "rapid._base.system.unix",
    "rapid._tools.bench.addresses",
    "rapid._tools.bench.meter",
    *(
        f"rapid._tools.bench.hosts.remote.{name}"
        for name in ("packet_filter", "workspace", "machine", "members")
    ),
    "rapid._tools.bench.hosts.remote.worker",
)
"""The modules that are sent to a host, each after those that it imports."""
_BOOTSTRAP = (
    # one line for any login shell, in a syntax that even Python 2 accepts
    "import sys; sys.version_info < (3, 15) and sys.exit("
    '"%s is Python %d.%d, but 3.15 or later is needed; set ansible_python_interpreter"'
    " % ((sys.executable,) + sys.version_info[:2])); "
    "sys.path[:] = filter(None, sys.path); import json; "
    'eval(compile(json.loads(sys.stdin.buffer.readline()), "loader", "exec"))'
)
_LOADER = """
import types
for name, source in {sources!r}:
    module = sys.modules[name] = types.ModuleType(name)
    exec(compile(source, name, "exec"), vars(module))
module.main()
"""
_HINTS = {
    "Permission denied (": "check ansible_user and ansible_ssh_private_key_file",
    "Host key verification failed": "log in once with ssh to check and accept the host's key",
    "sudo:": "ansible_become needs sudo without a password",
}
_NOT_FOUND = 127

type Event = dict[str, Any]


class Reply(NamedTuple):
    """A remote host's answer to a request, and the local time of its arrival."""

    result: Any
    at: float


class Link:
    """Starts a worker and exchanges messages with it. Any thread may send.

    ``listener`` receives the worker's events on the link's own thread. The loss of the host arrives as the
    event ``problem``, sets ``failure``, and fails all requests with HostError.
    """

    def __init__(self, login: Login) -> None:
        self.name = login.name
        self.failure: str | None = None
        self.listener: Callable[[Event], None] = lambda event: None
        self._ids = itertools.count()
        self._pending: dict[int, Future[Reply]] = {}
        self._state = threading.Lock()
        self._writing = threading.Lock()
        self._closing = threading.Event()
        self._has_answered = False
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 - join() closes it
        command = [*login.become, login.python, "-E", "-s", "-c", _BOOTSTRAP]
        try:
            # in its own session, so that Ctrl-C leaves the link open for the clean-up
            self._process = subprocess.Popen(
                [*login.ssh, shlex.join(command)] if login.ssh else command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._errors,
                start_new_session=True,
            )
        except OSError as problem:
            self._errors.close()
            raise HostError(f"host {self.name}: cannot run {problem.filename}: {problem.strerror}") from None
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        # the write blocks until the host reads, so it must not delay the other hosts
        self._greeted = threading.Event()
        threading.Thread(target=self._beat, daemon=True).start()

    def post(self, method: str, **arguments: object) -> None:
        """Send a request that needs no reply."""
        self._greeted.wait()
        self._write({"do": method, **arguments})

    def request(self, method: str, **arguments: object) -> Future[Reply]:
        """Send a request, and return its future reply."""
        future: Future[Reply] = Future()
        with self._state:
            if self.failure is not None:
                future.set_exception(self.error(self.failure))
                return future
            key = next(self._ids)
            self._pending[key] = future
        self.post(method, id=key, **arguments)
        return future

    def error(self, cause: str) -> HostError:
        """Return a HostError whose message names this host and the cause."""
        return HostError(f"host {self.name}: {cause}")

    def close(self) -> None:
        """Tell the worker to clean up and exit."""
        self._closing.set()
        assert self._process.stdin is not None, "it is a pipe"
        with self._writing, suppress(OSError):
            self._process.stdin.close()

    def join(self) -> bool:
        """Wait for the end of a closed link. Return whether the worker is known to have cleaned up."""
        self._reader.join()
        self._errors.close()
        return self._process.returncode == 0 or not self._has_answered

    def _write(self, message: object) -> None:
        assert self._process.stdin is not None, "it is a pipe"
        # the reader reports a broken connection
        with self._writing, suppress(OSError, ValueError):
            self._process.stdin.write(json.dumps(message).encode() + b"\n")
            self._process.stdin.flush()

    def _beat(self) -> None:
        try:
            self._write(_LOADER.format(sources=[(name, _source(name)) for name in WORKER_MODULES]))
        finally:
            self._greeted.set()
        while not self._closing.wait(HEARTBEAT):
            self._write({})

    def _read(self) -> None:
        try:
            for line in self._lines():
                _, found, text = line.partition(PREFIX)
                if found:
                    self._has_answered = True
                    self._dispatch(json.loads(text))
            cause = self._explain(self._process.wait(SILENCE))
        except TimeoutError, subprocess.TimeoutExpired:
            cause = f"{'lost' if self._has_answered else 'unreachable'}: no answer for {SILENCE:g} s"
        except ValueError as problem:
            cause = f"its worker sent an invalid message: {problem}"
        with self._state:
            self.failure = cause
        for future in self._pending.values():
            future.set_exception(self.error(cause))
        self.listener({"event": "problem", "cause": cause})
        self._end_process()

    def _end_process(self) -> None:
        assert self._process.stdout is not None, "it is a pipe"
        self._process.stdout.close()
        with suppress(PermissionError):  # a local worker may run as root
            self._process.terminate()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(SILENCE)

    def _lines(self) -> Iterator[bytes]:
        assert self._process.stdout is not None, "it is a pipe"
        descriptor, rest = self._process.stdout.fileno(), b""
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        while poll.poll(SILENCE * 1000):
            if not (data := os.read(descriptor, 1 << 16)):
                return
            *lines, rest = (rest + data).split(b"\n")
            yield from lines
        raise TimeoutError

    def _dispatch(self, message: Event) -> None:
        if "id" not in message:
            self.listener(message)
        elif "cause" in message:
            self._pending.pop(message["id"]).set_exception(self.error(message["cause"]))
        else:
            self._pending.pop(message["id"]).set_result(Reply(message["result"], time.time()))

    def _explain(self, status: int) -> str:
        self._errors.seek(0)
        lines = self._errors.read().decode(errors="replace").strip().splitlines()
        last = lines[-1].strip() if lines else f"the session ended with status {status}"
        if self._has_answered:
            return f"lost: {last}"
        if status == _NOT_FOUND and "sudo:" not in last:
            return f"Python is missing: {last}; install 3.15 or later, or set ansible_python_interpreter"
        hint = next((f"; {hint}" for sign, hint in _HINTS.items() if sign in last), "")
        return f"{last.rstrip('.')}{hint}"


def gather(futures: Iterable[Future[Reply]]) -> list[Any]:
    """Wait for all replies and return their results. Raises one HostError that names every failed host."""
    waiting = list(futures)
    if problems := [str(problem) for future in waiting if (problem := future.exception()) is not None]:
        raise HostError("\n".join(problems))
    return [future.result().result for future in waiting]


def _source(module: str) -> str:
    found = find_spec(module)
    assert found is not None, "it is part of the package"
    return Path(str(found.origin)).read_text(encoding="utf-8")
