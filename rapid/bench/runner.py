"""Executes planned runs on a testbed, and stores their results."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from collections.abc import Iterable

from rapid.agent.fleet import Overdue
from rapid.bench import simulated
from rapid.bench.deployment import HostError
from rapid.bench.experiments import EXPERIMENTS, NOISE
from rapid.bench.group_trial import GroupTrial
from rapid.bench.origin import Origin
from rapid.bench.peers import named
from rapid.bench.prediction import MODELS, Prediction
from rapid.bench.progress import Progress
from rapid.bench.runs import Run, load
from rapid.bench.store import FAILED, INTERRUPTED, MISSING, OK, SPOILED, Plan, Store
from rapid.bench.testbed import LocalTestbed, Testbed
from rapid.bench.trial import Trial
from rapid.errors import RapidError

LIMIT = 120.0
"""The default seconds for a step. They are slowed like the timers."""
MODELLED = "modelled"
"""Counts the predictions, whatever their outcome: a predicted failure is not a failed run."""
STORED = "already stored"
"""The outcome of a plan that was skipped on resuming. It is counted, but never written."""


def run_plans(
    plans: Iterable[Plan],
    limit: float | None,
    testbed: Testbed,
    store: Store,
    session: int,
    *,
    resume: bool = False,
) -> dict[str, int]:
    """Execute the plans, and return the number of each outcome. A step may take ``limit`` seconds.

    With ``resume``, plans that the store already has a result for are skipped. KeyboardInterrupt ends the
    current run and stores its measurements so far.
    """
    plans = list(plans)
    finished = set(_finished(store, testbed.origin).values()) if resume else set()
    pending = [plan for plan in plans if _sorted(plan) not in finished]
    outcomes = +Counter({STORED: len(plans) - len(pending)})
    with Progress(len(pending)) as progress:
        for plan in pending:
            progress.begin(str(plan))
            seconds = LIMIT * plan.layout.slow if limit is None else limit
            outcome, problem = _execute(plan, seconds, testbed, store, session, progress)
            outcomes[MODELLED if plan.system in MODELS.values() else outcome] += 1
            progress.end(f"{plan}: {outcome}{f': {problem}' if problem else ''}")
    return dict(outcomes)


def load_results(
    plans: Iterable[Plan], origin: Origin, store: Store, session: int, *, resume: bool
) -> list[Run]:
    """Return the runs of a session and, with ``resume``, the stored runs that it skipped."""
    keys = {key for (key,) in store.rows("select id from runs where session = ?", session)}
    if resume:
        asked = set(map(_sorted, plans))
        keys |= {key for key, plan in _finished(store, origin).items() if plan in asked}
    return list(load(store, keys))


def _finished(store: Store, origin: Origin) -> dict[int, Plan]:
    """Return the plans that have a result from the same code and machines, by the id of the run.

    A failed run is a result: repeating it until it succeeds would bias the figures.
    """
    sessions = {key for key, other in store.origins().items() if _conditions(other) == _conditions(origin)}
    found = store.records(
        "select id, session, experiment, system, version, nodes, number, options from runs"
        " where outcome in (?, ?)",
        OK,
        FAILED,
    )
    return {
        record.pop("id"): _sorted(Plan(options=tuple(json.loads(record.pop("options")).items()), **record))
        for record in found
        if record.pop("session") in sessions
    }


def _conditions(origin: Origin) -> tuple[str, ...]:
    return origin.code, origin.machine, origin.python, origin.network


def _sorted(plan: Plan) -> Plan:
    options = tuple(sorted(plan.options))
    return Plan(plan.experiment, plan.system, plan.version, plan.nodes, plan.number, options)


def _execute(
    plan: Plan, limit: float, testbed: Testbed, store: Store, session: int, progress: Progress
) -> tuple[str, str | None]:
    if plan.system == simulated.SYSTEM:
        progress.step("simulating", 0, 1)
        return _simulate(plan, store, store.begin(session, plan))
    if plan.system in MODELS.values():
        return _predict(
            Prediction(plan, testbed.origin.cores, limit, progress), store, store.begin(session, plan)
        )
    problem = testbed.missing.get(plan.system)
    if problem is None and EXPERIMENTS[plan.experiment].networks and testbed.fault_obstacle is not None:
        problem = f"no network to break: {testbed.fault_obstacle}"
    if problem is None and plan.experiment in NOISE and not isinstance(testbed, LocalTestbed):
        problem = "loss on all links needs one machine: run it without --inventory"
    if problem is not None:
        store.end(store.begin(session, plan), MISSING, problem)
        return MISSING, problem
    testbed.prepare()
    return _measure(plan, limit, testbed, store, store.begin(session, plan), progress)


def _measure(
    plan: Plan, limit: float, testbed: Testbed, store: Store, run: int, progress: Progress
) -> tuple[str, str | None]:
    experiment, peer = EXPERIMENTS[plan.experiment], named(plan.system)
    label = f"{run}-{plan.experiment}-{plan.system}-{plan.nodes}"
    trial: Trial | None = None

    async def run_trial() -> None:
        nonlocal trial
        count = plan.nodes + peer.needs_server
        async with testbed.deploy(label, count, faults=experiment.networks) as deployment:
            if plan.layout.is_plain:
                trial = Trial(deployment, peer, plan.nodes, limit, plan.number, progress)
            else:
                trial = GroupTrial(deployment, plan, limit, progress)
            try:
                await experiment.run(trial, dict(plan.options))
            except Overdue:
                # record the cost so far, while the processes still run
                trial.measure("failed")
                raise

    def end(outcome: str, problem: str | None) -> tuple[str, str | None]:
        if trial is None:
            store.end(run, outcome, problem)
        else:
            store.end(run, outcome, problem, trial.processes(), trial.moments, trial.deployment.hosts)
        return outcome, problem

    try:
        asyncio.run(run_trial())
    except Overdue as overdue:
        return end(FAILED, str(overdue))
    except HostError as problem:
        return end(SPOILED, "; ".join(str(problem).splitlines()))
    except BaseException as error:
        end(INTERRUPTED, repr(error))
        raise
    return end(OK, None)


def _predict(model: Prediction, store: Store, run: int) -> tuple[str, str | None]:
    outcome, problem = INTERRUPTED, None
    try:
        model.run()
        outcome = OK
    except RapidError as broken:
        outcome, problem = FAILED, str(broken)
    except TimeoutError as slow:
        outcome, problem = MISSING, str(slow)
    finally:
        store.end(run, outcome, problem, model.processes(), model.moments)
    return outcome, problem


def _simulate(plan: Plan, store: Store, run: int) -> tuple[str, str | None]:
    try:
        processes, moments = simulated.EXPERIMENTS[plan.experiment](
            plan.nodes, plan.number, dict(plan.options)
        )
    except RapidError as broken:
        store.end(run, FAILED, str(broken))
        return FAILED, str(broken)
    except BaseException as error:
        store.end(run, INTERRUPTED, repr(error))
        raise
    store.end(run, OK, None, processes, moments)
    return OK, None
