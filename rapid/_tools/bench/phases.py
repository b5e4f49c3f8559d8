"""Splits the run of a sequence, which has several experiments on one cluster, into a run for each."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from math import inf

from rapid._tools.bench.experiments import SEQUENCES
from rapid._tools.bench.runs import Moment, Run
from rapid._tools.bench.store import FAILED, MISSING, OK
from rapid._tools.bench.trial import SERVER

NOT_REACHED = "the cluster failed in"
"""The prefix of the error of a phase that never ran, because an earlier phase failed."""


def name_outcome(run: Run) -> str:
    """Return the outcome to display: "not reached" for a skipped phase, as "missing" means not installed."""
    is_skipped = run.outcome == MISSING and (run.problem or "").startswith(NOT_REACHED)
    return "not reached" if is_skipped else run.outcome


def split_sequences(runs: Iterable[Run]) -> Iterator[Run]:
    """Yield the runs, with each run of a combined experiment split into one run for each of its phases.

    The phases before a failure count as successful. Those after it never began, and are missing.
    """
    for run in runs:
        if run.experiment in SEQUENCES:
            yield from _split(run)
        else:
            yield run


def _split(run: Run) -> Iterator[Run]:
    left, begin = list(run.moments), -inf
    stopped: Run | None = None
    for name in SEQUENCES[run.experiment]:
        if stopped is not None:
            yield replace(stopped, experiment=name)
            continue
        names = [moment.name for moment in left]
        is_complete = "settled" in names
        count = names.index("settled") + 1 if is_complete else len(left)
        moments, left = left[:count], left[count:]
        end = moments[-1].at if is_complete else inf
        phase = replace(_clip(run, begin, end, moments), experiment=name)
        yield replace(phase, outcome=OK, problem=None) if is_complete and run.counts else phase
        begin = end
        if not is_complete:
            stopped = replace(phase, processes={}, moments=[])
            if run.outcome == FAILED:
                stopped = replace(stopped, outcome=MISSING, problem=f"{NOT_REACHED} {name}")


def _clip(run: Run, begin: float, end: float, moments: Sequence[Moment]) -> Run:
    """Return the part of a run between two times, as if the cluster had only the members of that time."""
    keys = {key for moment in moments for key in moment.cpu}
    processes = {
        key: replace(
            process,
            killed=process.killed if process.killed is not None and process.killed <= end else None,
            views=[view for view in process.views if view[0] <= end],
        )
        for key, process in run.processes.items()
        if (process.killed is None or process.killed >= begin)
        and (key in keys or end == inf or not run.is_real)
    }
    # a restarted member is a second process of the same name
    names = {process.name for process in processes.values() if process.role != SERVER}
    nodes = run.nodes if begin == -inf else len(names)
    return replace(run, nodes=nodes, processes=processes, moments=list(moments))
