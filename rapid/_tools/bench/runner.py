"""Executes planned runs on a testbed, and stores their results."""

import asyncio
import json
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from rapid._tools.agent.fleet import Overdue
from rapid._tools.agent.reports import Report
from rapid._tools.bench.deployment import HostError
from rapid._tools.bench.embedded.settings import describe_member
from rapid._tools.bench.experiments import EXPERIMENTS, NOISE, list_phases
from rapid._tools.bench.group_trial import GroupTrial
from rapid._tools.bench.origin import BEFORE, LIMIT, Origin
from rapid._tools.bench.peers import named
from rapid._tools.bench.prediction import Prediction
from rapid._tools.bench.progress import Progress
from rapid._tools.bench.runs import OWN_SYSTEMS, Run, load, read_defaults
from rapid._tools.bench.simulated import IdealSimulation, Simulation
from rapid._tools.bench.store import FAILED, INTERRUPTED, MISSING, OK, SPOILED, Plan, Reported, Store
from rapid._tools.bench.sweep import name_deviation
from rapid._tools.bench.testbed import LocalTestbed, Testbed
from rapid._tools.bench.trial import Trial
from rapid._tools.bench.virtual import MODELS, SIMULATED
from rapid.errors import RapidError

MODELLED = "modelled"
"""The outcome under which all predictions are counted, since a predicted failure is not a failed run."""
STORED = "already stored"
"""The outcome of a plan that was skipped on resuming. It is counted, but never written."""


class Baseline(NamedTuple):
    """The git revision that a benchmark compares against: where it runs, and its id in the results file."""

    testbed: Testbed
    session: int


def run_plans(
    plans: Iterable[Plan],
    limit: float | None,
    testbed: Testbed,
    store: Store,
    session: int,
    *,
    resume: bool = False,
    baseline: Baseline | None = None,
) -> dict[str, int]:
    """Execute the plans, and return the number of each outcome. A step may take ``limit`` seconds.

    With ``resume``, plans that the store already has a result for are skipped. KeyboardInterrupt ends the
    current run and stores its measurements so far.
    """
    plans = list(plans)
    origins = {False: testbed.origin} | ({True: baseline.testbed.origin} if baseline else {})
    stored = [plan for origin in origins.values() for plan in _finished(store, origin).values()]
    finished = set(stored if resume else ())
    pending = [plan for plan in plans if _normalize(plan, origins[plan.is_baseline]) not in finished]
    outcomes = +Counter({STORED: len(plans) - len(pending)})
    with Progress(len(pending)) as progress:
        for plan in _choose_seeds(pending, stored, origins):
            progress.begin(str(plan))
            seconds = LIMIT * plan.layout.slow if limit is None else limit
            where, key = baseline if baseline and plan.is_baseline else (testbed, session)
            outcome, problem = _execute(plan, seconds, where, store, key, progress)
            outcomes[MODELLED if plan.system in MODELS.values() else outcome] += 1
            progress.end(f"{plan}: {outcome}{f': {problem}' if problem else ''}")
    return dict(outcomes)


def load_results(
    plans: Iterable[Plan], origin: Origin, store: Store, session: int, *, resume: bool
) -> list[Run]:
    """Return the runs of one benchmark invocation and, with ``resume``, the earlier ones that it reused."""
    keys = {key for (key,) in store.rows("select id from runs where session = ?", session)}
    if resume:
        asked = {_normalize(plan, origin) for plan in plans}
        keys |= {key for key, plan in _finished(store, origin).items() if plan in asked}
    return list(load(store, keys))


def _choose_seeds(
    plans: Iterable[Plan], stored: Iterable[Plan], origins: Mapping[bool, Origin]
) -> Iterator[Plan]:
    """Give each plan a seed that its series has not used, since the statistics assume independent runs."""
    used = defaultdict[Plan, set[int]](set)
    for plan in stored:
        used[replace(plan, number=0)].add(plan.seed)
    for plan in plans:
        seeds, seed = used[replace(_normalize(plan, origins[plan.is_baseline]), number=0)], plan.number
        while seed in seeds:
            seed += 1
        seeds.add(seed)
        yield replace(plan, seed_offset=seed - plan.number)


def _finished(store: Store, origin: Origin) -> dict[int, Plan]:
    """Return the plans that have a result from the same code and circumstances, by the id of the run.

    A failed run is a result: repeating it until it succeeds would bias the figures.
    """
    origins, finished = store.origins(), {}
    for record in store.records(
        "select id, session, sources, experiment, system, version, nodes, number, variant, options, changes,"
        " coalesce(seed - number, 0) as seed_offset from runs where outcome in (?, ?)",
        OK,
        FAILED,
    ):
        key, session, sources = (record.pop(name) for name in ("id", "session", "sources"))
        record |= {name: tuple(json.loads(record[name]).items()) for name in ("options", "changes")}
        plan = Plan(is_baseline=origin.side == BEFORE, **record)
        # the package may have been edited while the session ran
        is_same_code = plan.system not in OWN_SYSTEMS or sources in (None, origin.sources)
        if is_same_code and _conditions(origins[session], plan) == _conditions(origin, plan):
            finished[key] = _normalize(plan, origin)
    return finished


def _conditions(origin: Origin, plan: Plan) -> tuple[object, ...]:
    circumstances = origin.find_circumstances(plan.layout.slow)
    return origin.code, origin.sources, origin.side, origin.other_code, circumstances


def _normalize(plan: Plan, origin: Origin) -> Plan:
    """Return a plan in canonical form, so that it equals a stored plan with the same effective settings."""
    variant = name_deviation(plan.variant, dict(plan.changes), read_defaults(origin, plan.system))
    return replace(plan, options=tuple(sorted(plan.options)), variant=variant, changes=())


def _execute(
    plan: Plan, limit: float, testbed: Testbed, store: Store, session: int, progress: Progress
) -> tuple[str, str | None]:
    if plan.system == SIMULATED:
        progress.step("simulating", 0, 1)
        return _simulate(IdealSimulation(plan), testbed.origin, store, store.begin(session, plan))
    if plan.system in MODELS.values():
        model = Prediction(plan, testbed.origin.cores, limit, progress)
        return _simulate(model, testbed.origin, store, store.begin(session, plan))
    problem = testbed.missing.get(plan.system)
    if problem is None and EXPERIMENTS[plan.experiment].networks and testbed.fault_obstacle is not None:
        problem = f"no network to break: {testbed.fault_obstacle}"
    if problem is None and plan.experiment in NOISE and not isinstance(testbed, LocalTestbed):
        problem = "loss on all links needs one machine: run it without --inventory"
    if sys.platform == "win32" and "churn" in list_phases(plan.experiment):
        problem = "Windows has no SIGTERM at which a member could leave; run crash or lifecycle, or use WSL"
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
    begun = time.time()

    async def run_trial() -> None:
        nonlocal trial
        count = plan.nodes + peer.needs_server
        async with testbed.deploy(label, count, faults=experiment.networks) as deployment:
            trial = (Trial if plan.layout.is_plain else GroupTrial)(deployment, plan, limit, progress)
            try:
                await experiment.run(trial, dict(plan.options))
            except Overdue:
                # record the cost so far, while the processes still run
                trial.measure("failed")
                raise

    def end(outcome: str, problem: str | None) -> tuple[str, str | None]:
        if trial is None:
            store.end(run, outcome, problem)
            return outcome, problem
        reported = None
        if descriptions := trial.list_descriptions():
            first = descriptions[0]
            reported = Reported(json.dumps(first["settings"]), testbed.identify(first["package"], begun))
            if mismatch := _find_mismatch(plan, descriptions):
                outcome, problem = SPOILED, mismatch
        hosts = trial.deployment.hosts
        store.end(run, outcome, problem, trial.processes(), trial.moments, hosts, reported=reported)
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


def _find_mismatch(plan: Plan, descriptions: Sequence[Report]) -> str | None:
    """Return a problem unless all members run the same settings, with the planned changes."""
    slow = plan.layout.slow
    planned: dict[str, Any] = {
        name: one * slow if isinstance(one, float) else one for name, one in plan.changes
    }
    expected = descriptions[0]["settings"] | planned
    for description in descriptions:
        for name, value in expected.items():
            if float(found := description["settings"].get(name, "nan")) != float(value):
                return f"a member reports {name}={found} instead of {value}"
    return None


def _simulate(model: Simulation, origin: Origin, store: Store, run: int) -> tuple[str, str | None]:
    outcome, problem = INTERRUPTED, None
    try:
        model.run()
        outcome = OK
    except RapidError as broken:
        outcome, problem = FAILED, str(broken)
    except TimeoutError as slow:
        outcome, problem = MISSING, str(slow)
    except BaseException as error:
        problem = repr(error)
        raise
    finally:
        reported = Reported(json.dumps(describe_member(model.world.settings)["settings"]), origin.sources)
        store.end(run, outcome, problem, model.processes(), model.moments, reported=reported)
    return outcome, problem
