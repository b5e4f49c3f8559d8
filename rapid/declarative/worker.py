"""The solver process: runs CP-SAT on the programs that its parent sends.

CP-SAT checks neither its time limit nor its memory in every phase, and with large numbers one phase can
last for minutes and take gigabytes. A process can be given a memory limit, and it can be killed.

This file runs as a script and imports nothing from ``rapid``, so that it starts quickly.
"""

import marshal
import os
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import IO, Any, override

MEMORY = 640 << 20
"""Bytes of address space that the solver may use, on Linux."""
WIDEST = 100_000
"""Presolve is disabled if a variable's range is wider than this, as it could exhaust time and memory."""
HEADER = 8
"""Bytes of the length that precedes each message."""

type Expression = tuple[Mapping[int, int], int]
"""The coefficient of each variable, and a constant."""


def send(pipe: IO[bytes], message: Any) -> None:
    """Write one message to an unbuffered pipe. Both ends are the same interpreter, so ``marshal`` is safe."""
    data = marshal.dumps(message)
    rest = memoryview(len(data).to_bytes(HEADER, "big") + data)
    while rest:
        rest = rest[pipe.write(rest) :]


def receive(pipe: IO[bytes]) -> Any:
    """Return the next message. Raises :class:`EOFError` when the other process has ended."""
    return marshal.loads(_read(pipe, int.from_bytes(_read(pipe, HEADER), "big")))


def _read(pipe: IO[bytes], size: int) -> bytes:
    data = bytearray()
    while len(data) < size:
        if not (part := pipe.read(min(size - len(data), 1 << 16))):
            raise EOFError
        data += part
    return bytes(data)


def build_model(request: Mapping[str, Any]) -> Any:
    """Return the ``CpModelProto`` of a request. Variables keep their numbers."""
    # cp_model, the usual interface, imports pandas and takes many times as long to load
    from ortools.sat.python.cp_model_helper import CpModelProto

    model = CpModelProto()
    if not model.parse_text_format("\n".join(_format_model(request))):
        raise ValueError("CP-SAT cannot parse the model")
    return model


def _format_model(request: Mapping[str, Any]) -> Iterator[str]:
    for low, high in request["ranges"]:
        yield f"variables {{domain: [{low}, {high}]}}"
    for kind in ("exactly_one", "bool_or"):
        for literals in request[kind]:
            yield f"constraints {{{kind} {{literals: {_references(literals)}}}}}"
    for terms, limit, when in request["limits"]:
        condition = "" if when == 1 else f"enforcement_literal: {_references([when])}"
        yield f"constraints {{{condition} linear {{{_format_terms(terms)} domain: [{-(2**63)}, {limit}]}}}}"
    for kind in ("lin_max", "int_prod", "int_div"):
        for variable, operands in request[kind]:
            parts = " ".join(f"exprs {{{_format_terms(terms)} offset: {n}}}" for terms, n in operands)
            yield f"constraints {{{kind} {{target {{{_format_terms({variable: 1})}}} {parts}}}}}"
    if objective := request["objective"]:
        # CP-SAT minimises
        yield f"objective {{{_format_terms({variable: -n for variable, n in objective.items()})}}}"
    if hint := request["hint"]:
        yield f"solution_hint {{vars: {list(hint)} values: {list(hint.values())}}}"


def _format_terms(terms: Mapping[int, int]) -> str:
    return f"vars: {list(terms)} coeffs: {list(terms.values())}"


def _references(literals: Iterable[int]) -> list[int]:
    """Convert literals to CP-SAT's form, in which the negation of ``n`` is ``-n - 1``."""
    return [literal if literal > 0 else literal - 1 for literal in literals]


def _solve(request: Mapping[str, Any], report: Callable[[Any], None]) -> None:
    """Report each improved solution as it is found, then the result."""
    from ortools.sat.python import cp_model_helper as sat

    began = time.monotonic()
    model = build_model(request)

    class Reporter(sat.SolutionCallback):
        @override
        def OnSolutionCallback(self) -> None:
            report(("solution", list(self.Response().solution)))  # type: ignore[no-untyped-call]  # OR-tools lacks the type

    parameters = sat.SatParameters()
    parameters.max_time_in_seconds = max(request["seconds"] - (time.monotonic() - began), 0.001)
    parameters.num_workers = 1
    parameters.catch_sigint_signal = False
    parameters.cp_model_presolve = all(high - low <= WIDEST for low, high in request["ranges"])
    solver, reporter = sat.SolveWrapper(), Reporter()
    solver.set_parameters(parameters)
    solver.add_solution_callback(reporter)
    response = solver.solve(model)  # type: ignore[no-untyped-call]  # OR-tools lacks the type
    # the integer bound, since best_objective_bound is a float and loses digits above 2**53
    report((response.status.name, list(response.solution), -response.inner_objective_lower_bound))


def _exit_with_parent(parent: int) -> None:
    """End this process when it is orphaned in the middle of a search. An idle one sees its input end."""
    while os.getppid() == parent:
        time.sleep(0.5)
    os._exit(0)


def _limit_memory() -> None:
    if sys.platform == "linux":
        import resource

        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        limits = [n for n in resource.getrlimit(resource.RLIMIT_AS) if n != resource.RLIM_INFINITY]
        resource.setrlimit(resource.RLIMIT_AS, (min([MEMORY, *limits]),) * 2)


def _serve() -> None:
    parent = os.getppid()
    with open(0, "rb", buffering=0) as requests, open(os.dup(1), "wb", buffering=0) as answers:
        os.dup2(2, 1)  # a library that prints must not corrupt the answers
        sys.path[:] = receive(requests)
        try:
            import ortools.sat.python.cp_model_helper  # noqa: F401 - loaded before the first deadline runs
        except ImportError as error:
            send(answers, (str(error),))
            return
        threading.Thread(target=_exit_with_parent, args=(parent,), daemon=True).start()
        _limit_memory()
        send(answers, ("ready",))
        while True:
            _solve(receive(requests), lambda message: send(answers, message))


if __name__ == "__main__":
    _serve()
