"""A process that imports the library once, and forks an agent at each request.

Its standard input is a Unix socket. A request carries four descriptors: the child's three standard streams,
and a control socket. On the latter the client sends one line of JSON with the arguments, the environment and
the working directory. It receives a line with the child's process id (or a negated errno), and later a line
with the exit status. When standard input ends, the server kills its children.

The fork server of :mod:`multiprocessing` does not fit: a program has only one, and cannot stop it.
"""

import gc
import json
import select
import sys
from contextlib import suppress
from importlib import import_module

from rapid._base.system.unix import os, signal, socket
from rapid._member.preloading import preload
from rapid.cli import entry
from rapid.cli.agent import FEWER_THREADS


def main() -> None:
    """Preload the agent's modules, and fork a ``rapid`` process for each request, so agents start fast."""
    gc.disable()
    os.environ.setdefault("GRPC_EXPERIMENTS", FEWER_THREADS)
    preload()
    import_module("rapid._tools.agent.service")
    if descriptors := _serve():
        _prepare_child(descriptors)
        entry()


def _serve() -> list[int]:
    """Fork a child for each request, until standard input ends.

    Returns the request's descriptors in each child, and an empty list in the server.
    """
    controls: dict[int, int] = {}
    signals, wakeup = socket.socketpair()
    with socket.socket(fileno=os.dup(0)) as requests, signals, wakeup:
        wakeup.setblocking(False)
        signal.set_wakeup_fd(wakeup.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        while True:
            if signals in select.select([requests, signals], [], [])[0]:
                signals.recv(4096)
                _report_exits(controls)
                continue
            descriptors = socket.recv_fds(requests, 1, 4)[1]
            if not descriptors or _fork(descriptors, controls):
                break
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.set_wakeup_fd(-1)
    for pid, control in controls.items():
        os.close(control)
        if not descriptors:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
    return list(descriptors)


def _fork(descriptors: list[int], controls: dict[int, int]) -> bool:
    """Fork, and return whether this is the child. The parent closes the child's standard streams."""
    *streams, control = descriptors
    try:
        if not (pid := os.fork()):
            return True
        controls[pid] = control
    except OSError as problem:
        _answer(control, -(problem.errno or 1))
        os.close(control)
    for stream in streams:
        os.close(stream)
    return False


def _report_exits(controls: dict[int, int]) -> None:
    while controls:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if not pid:
            return
        _answer(controls[pid], os.waitstatus_to_exitcode(status))
        os.close(controls.pop(pid))


def _prepare_child(descriptors: list[int]) -> None:
    *streams, control = descriptors
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    with open(control, "rb") as request:
        sys.argv[1:], environment, directory = json.loads(request.readline())
        # before the client learns the process id, because it sends its signals to the group
        os.setsid()
        _answer(control, os.getpid())
    os.environ.clear()
    os.environ.update(environment)
    os.chdir(directory)


def _answer(control: int, number: int) -> None:
    with suppress(ConnectionError):  # the client has stopped waiting
        os.write(control, b"%d\n" % number)


if __name__ == "__main__":
    main()
