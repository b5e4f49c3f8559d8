"""The kinds of random worlds. Each is a function from a seed and the runner's options to a :class:`Result`.

They import their worlds when they are called, because each kind needs only a small part of the tests.
"""

import traceback
from collections import Counter
from dataclasses import dataclass, field

from rapid.testing import VirtualNetwork
from tests.virtual.worlds.availability import Availability
from tests.virtual.worlds.run import silenced_log


@dataclass
class Result:
    """What the runner needs of any world. It passes between processes."""

    problems: dict[str, str]
    """The first violation of each broken promise."""
    digest: str = "-"
    """A hash of the run, for ``--replay``."""
    story: str = ""
    counts: Counter = field(default_factory=Counter)
    availability: Availability = field(default_factory=Availability)
    timeline: str = ""


def protocol(seed, options):
    """the protocol alone, as in `rapid simulate`"""
    from rapid.simulation.random_worlds.by_seed import run_seed

    outcome = run_seed(seed)
    problems = {"invariants": outcome.problem} if outcome.problem else {}
    return Result(problems, outcome.hash, counts=outcome.faults, timeline="\n".join(outcome.trace))


def members(seed, options):
    """real members with shards, calls and schedules; every fiftieth world has 25 to 28"""
    from tests.virtual.worlds.run import run_seed

    count = 25 + seed // 50 % 4 if seed % 50 == 49 else None
    return _convert(run_seed(seed, with_timeline=options.timeline, members=count))


def crossed(seed, options):
    """all features at once; --timeline removes the faults that a failure does not need"""
    from tests.virtual.worlds.crossed.run import run_seed

    return _convert(run_seed(seed, with_timeline=options.timeline))


def locks(seed, options):
    """locks; --timeline shrinks a failure"""
    from tests.features.locking.worlds import run_seed

    _, error, counts, availability = run_seed(seed, shrink=options.timeline)
    result = Result({}, counts=counts, availability=availability)
    return _add_error(result, error) if error else result


def leases(seed, options):
    """the leases of healthy owners while others fail"""
    from tests.protocol.lease.worlds import run_world

    owners = run_world(seed)
    return Result({"no healthy owner is interrupted": str(owners)} if owners else {})


def failovers(seed, options):
    """an owner is removed long before its lease ends, and those that have served it leave or fail"""
    from rapid.simulation.errors import InvariantViolation
    from tests.protocol.lease.failovers import Failover

    try:
        (failover := Failover(seed)).run()
    except InvariantViolation as violation:
        return Result({"invariants": str(violation)})
    return Result({}, failover.world.trace.hash)


def spikes(seed, options):
    """a spike of load or delay in a cluster with leases, on two shared cores"""
    from tests.protocol.lease.spikes import run_world

    story, seconds, keepers = run_world(seed)
    counts = Counter({f"worlds with {keepers} keepers": 1})
    if seconds is None:
        return Result({"an overload ends with its cause": story}, story=story, counts=counts)
    return Result({}, story=story, counts=counts + Counter({f"calm after {seconds:.0f} s": 1}))


def large(seed, options):
    """22 to 300 members in zones or regions, with mass failures and waves of joiners"""
    from tests.virtual.worlds.large.run import run_seed

    return run_seed(seed)


def starts(seed, options):
    """a partition while seeds, listed workers and further replicas start with bootstrap_expect"""
    from tests.virtual.fixed_hosts.starts import Run, draw

    run = Run(start := draw(seed))
    result = Result({}, story=start.roles, timeline=repr(start))
    try:
        run.divide()
        run.heal()
    except AssertionError as error:
        result.problems["one owner, and work after the partition"] = f"{error!r:.300}"
    result.digest = run.world.trace.hash
    return result


def rollouts(seed, options):
    """a rollout of another cluster name or secret, in any order, and its roll-back"""
    from tests.virtual.fixed_hosts.rollouts import draw, roll

    rollout = draw(seed)
    result = Result({}, story=f"{len(rollout.seeds)} seeds")
    try:
        roll(rollout)
    except AssertionError as error:
        result.problems["one owner, and work after the rollout"] = f"{error!r:.300}"
    result.digest = rollout.world.trace.hash
    return result


def containers(seed, options):
    """a service on a container platform"""
    from tests.virtual.lifecycles.flapping import run_flapping
    from tests.virtual.lifecycles.world import choose_event, run_lifecycle

    witness = not options.defaults

    def run(network, result):
        if options.flapping:
            run_flapping(seed, network)
        else:
            result.story = choose_event(seed, witness=witness).__name__
            run_lifecycle(seed, witness=witness, network=network, platform=options.platform)

    return _run_on(VirtualNetwork(seed=seed), run, options)


def planned(seed, options):
    """the diagnoses of `rapid status` during planned changes"""
    from tests.virtual.diagnosis.planned import run_seed

    return _diagnose(run_seed, seed, options)


def faulty(seed, options):
    """the diagnoses of `rapid status` after a fault"""
    from tests.virtual.diagnosis.faulty import run_seed

    return _diagnose(run_seed, seed, options)


KINDS = {
    one.__name__: one
    for one in (
        protocol,
        members,
        crossed,
        locks,
        leases,
        failovers,
        spikes,
        large,
        starts,
        rollouts,
        containers,
        planned,
        faulty,
    )
}
REQUIRED_EVENTS = {
    "members": ("states moved", "calls that met a move", "nested calls", "failovers", "ticks were missed"),
    "crossed": ("states moved", "turns: lock", "calls: NotExecuted", "calls: OutcomeUnknown"),
}
"""The events that a full batch must contain. Without them, it would leave some promises untested."""
FULL_BATCH = 300


def _convert(outcome):
    problems = {promise: dict(outcome.violations[::-1])[promise] for promise in outcome.promises}
    story = ", ".join(outcome.told)
    return Result(problems, outcome.digest, story, outcome.counts, outcome.availability, outcome.timeline)


def _diagnose(run_seed, seed, options):
    def run(network, result):
        verdict = run_seed(seed, network=network)
        result.story, result.counts["diagnoses"] = verdict.kind, verdict.runs
        found = {"a right diagnosis": verdict.mistakes, "nothing is printed": verdict.printed}
        result.problems |= {promise: str(lines[0]) for promise, lines in found.items() if lines}

    return _run_on(VirtualNetwork(seed=seed, shrink=False), run, options)


def _run_on(network, run, options):
    """Call ``run(network, result)``, and count its exception as a problem."""
    result = Result({})
    try:
        with silenced_log():
            run(network, result)
    except Exception as error:
        _add_error(result, error)
    result.digest = network.digest
    if options.timeline:
        result.timeline = f"{network.timeline()}\n{result.timeline}"
    return result


def _add_error(result, error):
    result.problems["no error"] = f"{error!r:.300}"
    result.timeline = "".join(traceback.format_exception(error))
    return result
