"""Solves a program with CP-SAT, in a process that is killed if it overruns its time."""

import atexit
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from typing import Any

import ortools  # noqa: F401 - a missing extra is reported on import, not by the solver process

from rapid._base.concurrency.green import find_subprocess
from rapid._base.concurrency.originals import monotonic
from rapid._base.concurrency.threads import start_thread
from rapid._base.concurrency.waiting import Queue
from rapid._base.log import log
from rapid.declarative import worker
from rapid.declarative.program import TRUE, Linear, Program
from rapid.errors import StateError

GRACE = 0.05
"""Seconds by which the solver may overrun its time limit before it is killed."""
START_TIMEOUT = 60.0
"""Seconds that :func:`start_solver` waits for the process to load OR-tools."""


class Status(Enum):
    """The outcome of one run of the solver."""

    SOLVED = "a solution was found"
    INFEASIBLE = "no solution exists"
    UNKNOWN = "time or memory ran out"


@dataclass(frozen=True)
class Result:
    """The outcome of one run, with its best solution."""

    status: Status
    values: Sequence[int] = ()
    """The value of each variable."""
    bound: int = 0
    """An upper bound of the objective."""


class _Process:
    """A solver process, used by one thread at a time."""

    def __init__(self) -> None:
        self._is_ready = False
        self._answers: Queue[Any] = Queue()
        try:
            # a session of its own keeps the terminal's Ctrl-C from it
            self._process: subprocess.Popen[bytes] = find_subprocess().Popen(
                [sys.executable, "-P", worker.__file__],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
        except OSError as error:
            raise StateError(f"cannot start the solver process with {sys.executable!r}: {error}") from error
        self.send([str(entry) for entry in sys.path])

    @property
    def is_alive(self) -> bool:
        return self._process.poll() is None

    def wait_until_ready(self, until: float) -> bool:
        """Return whether OR-tools was loaded in time. Raises :class:`StateError` if it cannot be."""
        if not self._is_ready:
            try:
                (answer,) = self.receive(until)
            except TimeoutError:
                return False
            except EOFError:
                answer = "it exited immediately"
            if answer != "ready":
                self.kill()
                raise StateError(f"cannot start the solver process with {sys.executable!r}: {answer}")
            self._is_ready = True
        return True

    def send(self, request: object) -> None:
        """Send a request and collect its answers on a thread, since pipes have no timeouts."""
        self._thread = start_thread(lambda: self._exchange(request), "rapid-solver")

    def _exchange(self, request: object) -> None:
        requests, answers = self._process.stdin, self._process.stdout
        assert requests is not None, "it is a pipe"
        assert answers is not None, "it is a pipe"
        try:
            worker.send(requests, request)
            while (answer := worker.receive(answers))[0] == "solution":
                self._answers.put(answer)
        except EOFError, OSError:
            answer = None
        self._answers.put(answer)

    def receive(self, until: float) -> Any:
        """Return the next answer. Raises :class:`TimeoutError`, or :class:`EOFError` if the process ended."""
        answer = self._answers.get(until - monotonic())
        if answer is None:
            raise EOFError
        return answer

    def kill(self) -> None:
        self._process.kill()
        self._thread.join()
        with self._process:  # closes the pipes and waits
            pass


_idle: list[_Process] = []
"""The idle solver processes, at most as many as threads have solved simultaneously."""
_inherited: list[_Process] = []
"""After a fork, the processes of the parent, which the child must neither use nor end."""


def _acquire() -> _Process:
    with suppress(IndexError):
        while not (process := _idle.pop()).is_alive:
            process.kill()
        return process
    return _Process()


@atexit.register
def _stop_idle() -> None:
    while _idle:
        _idle.pop().kill()


def _forget_idle() -> None:
    _inherited.extend(_idle)
    _idle.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_idle)


def start_solver() -> None:
    """Have a solver process ready, so that its start does not count against a deadline."""
    process = _acquire()
    try:
        process.wait_until_ready(monotonic() + START_TIMEOUT)
    finally:
        _idle.append(process)  # _acquire discards it if it has ended


def encode(program: Program, objective: Linear, hint: Mapping[int, int]) -> dict[str, Any]:
    """Return the request for the solver process, made of built-in types only."""

    def plain(linear: Linear) -> worker.Expression:
        return linear.terms, int(linear.constant)

    return {
        "ranges": program.ranges,
        "exactly_one": program.exactly_one,
        "bool_or": program.clauses,
        "limits": [(linear.terms, limit, when) for linear, limit, when in program.limits],
        "lin_max": [(n, list(map(plain, operands))) for n, operands in program.maxima.items()],
        "int_prod": [(n, list(map(plain, operands))) for n, operands in program.products.items()],
        "int_div": [
            (n, [plain(linear), ({}, divisor)]) for n, (linear, divisor) in program.quotients.items()
        ],
        "objective": objective.terms,
        "hint": {variable: value for variable, value in hint.items() if variable > TRUE},
    }


def maximise(program: Program, objective: Linear, hint: Mapping[int, int], until: float) -> Result:
    """Return the best solution that is found by ``until`` on the monotonic clock.

    ``hint`` has the values of variables to start from.
    """
    request = encode(program, objective, hint)
    best = Result(Status.UNKNOWN)
    process = _acquire()
    try:
        if process.wait_until_ready(until):
            process.send({**request, "seconds": until - monotonic()})
            while (answer := process.receive(until + GRACE))[0] == "solution":
                best = Result(Status.SOLVED, answer[1], program.bounds(objective)[1])
            best = _read_result(objective, *answer)
    except (EOFError, TimeoutError) as error:
        if isinstance(error, EOFError):
            log.warning("the solver process ended early, probably at its memory limit", limit=worker.MEMORY)
        process.kill()
        process = _Process()
    except BaseException:
        process.kill()
        raise
    _idle.append(process)
    return best


def _read_result(objective: Linear, status: str, values: Sequence[int], bound: int) -> Result:
    if status in ("OPTIMAL", "FEASIBLE"):
        return Result(Status.SOLVED, values, int(objective.constant) + (bound if objective.terms else 0))
    if status == "MODEL_INVALID":
        log.warning("the numbers are too large for the solver, so only a greedy plan is tried")
    return Result(Status.INFEASIBLE if status == "INFEASIBLE" else Status.UNKNOWN)
