"""The parts of ``make paper``: their commands, in the order of their importance, with estimated durations."""

import shutil
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from importlib.util import find_spec
from itertools import product
from pathlib import Path

from benchmarks.locks import JAR
from benchmarks.paper.simulations import FAULTS as SIMULATED_FAULTS
from rapid._tools.bench.experiments import NOISE
from rapid._tools.bench.joining import ALL, WITNESS, Joining
from rapid._tools.bench.peers import BUILT, named
from rapid._tools.bench.results import FAULTS

OURS = ("rapid-embedded", "rapid-voters")
FLOOR = "grpcio"
"""The name under which ``benchmarks.floor`` stores its runs."""
PEERS = ("memberlist", "kinship-raised", "zookeeper", "casty")
PAPER_SIZES = (1000, 1500, 2000)
ONE_SEED, RECOMMENDED = Joining(), Joining(3, encrypt=True)
USUAL_SIZE = 20
"""The size at which the bootstrap is measured with every kind of seeds."""
WORKLOADS = {"views": 1.0, "shards": 0.6, "messages": 0.6}
"""What the members of a service do, and its size as a share of ``Scale.nodes``."""
VOTERS = (0, 5)
"""0 means that all members vote."""
CALLS_PYTHON = BUILT / "calls" / "bin" / "python"
"""An interpreter that has both this library and casty."""
RESULTS = "results.sqlite"
IN_TURN = ", faults in turn"
"""Ends the stored description of a setup in which one system at a time meets a faulty link."""

_SIZES = (10, USUAL_SIZE, 50, 100)
_OTHER_SEEDS: tuple[int | str, ...] = (1, ALL, WITNESS)
_COMPARED_PER_CORE, _MEMBERS_PER_CORE = 25, 100
"""For a comparison of systems, whose idle members must leave room on a slow core; for this library alone."""
_BYTES_PER_MEMBER = 60e6


@dataclass(frozen=True, slots=True)
class Scale:
    """The sizes of all experiments, and their durations in seconds."""

    nodes: int = 100
    larger: tuple[int, ...] = (200,)
    compared_up_to: int = 100
    """The largest size at which the peers run too."""
    slowed: tuple[int, ...] = PAPER_SIZES[:1]
    """Sizes that need shared processes and slowed timers."""
    cold: int = 50
    faulty: int = 30
    settle: float = 3
    idle: float = 10
    restarts: int = 3
    limit: float = 45
    fault: float = 60
    fault_settle: float = 10
    simulated: tuple[int, ...] = PAPER_SIZES
    growth: tuple[int, ...] = (100, 1000, 3000, 10_000)
    is_small: bool = False

    @classmethod
    def fit(cls, cores: int, memory: int) -> Scale:
        """Return the scale that machines with this many cores and bytes of memory reach together."""
        room = min(_MEMBERS_PER_CORE * cores, int(memory / _BYTES_PER_MEMBER))
        compared = min(_COMPARED_PER_CORE * cores, room)
        nodes = max(size for size in (10, 20, 50, 100) if size <= max(10, compared))
        reached = [size for size in (50, 100, 200, 500, *PAPER_SIZES) if nodes < size <= room]
        larger = tuple(size for size in reached if size in PAPER_SIZES) or tuple(reached[-1:])
        slowed = () if PAPER_SIZES[0] in larger else PAPER_SIZES[:1]
        return cls(nodes, larger, compared, slowed, cold=min(50, nodes), faulty=min(30, nodes))


SMALL = Scale(
    nodes=7,
    larger=(10,),
    compared_up_to=7,
    slowed=(10,),
    cold=6,
    faulty=7,
    settle=0.3,
    idle=1,
    restarts=1,
    limit=30,
    fault=12,
    fault_settle=1,
    simulated=(30,),
    growth=(30, 60),
    is_small=True,
)
"""Shows only that everything works."""


@dataclass(frozen=True, slots=True)
class Setup:
    """The experiments to run, their hosts, and the directory for the results."""

    out: Path
    scale: Scale
    peers: Sequence[str] = PEERS
    inventory: Path | None = None
    jobs: int = 2
    """The number of simulations that run at once."""
    pytorch: Path | None = None
    faults_in_turn: bool = False

    def describe(self) -> str:
        """Return what must stay the same when a run continues, besides code and machine."""
        return f"{self.scale} on {self.inventory or 'this machine'}{IN_TURN if self.faults_in_turn else ''}"


@dataclass(frozen=True, slots=True)
class Step:
    """One command. A step of ``rapid bench run`` has ``runs``: experiment, peer, size and number of each."""

    name: str
    command: tuple[str, ...]
    seconds: float
    runs: tuple[tuple[str, str, int, int], ...] = ()
    joining: Joining = ONE_SEED


@dataclass(frozen=True, slots=True)
class Batch:
    """Steps of a part, of which ``jobs`` run at once."""

    part: str
    steps: tuple[Step, ...]
    jobs: int = 1

    @property
    def seconds(self) -> float:
        """The estimated duration."""
        durations = [step.seconds for step in self.steps]
        return max(*durations, sum(durations) / self.jobs)


type Batches = Iterator[tuple[Sequence[Step], int]]
"""The steps and the jobs of each batch."""


def _python(module: str, options: str = "") -> tuple[str, ...]:
    return sys.executable, "-m", module, *options.split()


def _bench(
    setup: Setup,
    part: str,
    experiments: Sequence[str],
    peers: Sequence[str],
    nodes: int,
    number: int,
    seconds: float,
    joining: Joining = ONE_SEED,
    /,
    **overrides: float,
) -> Step:
    """Return the step that adds run ``number`` of these experiments. ``seconds`` is for one run."""
    scale = setup.scale
    options = {
        "nodes": nodes,
        "runs": number,
        "settle": scale.settle,
        "window": scale.idle,
        "restarts": scale.restarts,
        "fault": scale.fault,
        "limit": scale.limit,
    } | overrides
    command = _python("rapid", f"bench run {' '.join(experiments)} --resume --peers={','.join(peers)}")
    command += tuple(f"--{name}={value:g}" for name, value in options.items())
    command += (*joining.list_arguments(), "--measure-only", f"--db={setup.out / part / RESULTS}")
    if setup.inventory is not None:
        command += (f"--inventory={setup.inventory}",)
    runs = tuple(product(experiments, peers, [nodes], [number]))
    name = f"{experiments[0]}-{peers[0]}-{nodes}-{number}{''.join(joining.list_arguments())}"
    return Step(name, command, seconds * len(runs), runs, joining)


def _plain(setup: Setup, number: int) -> Batches:
    yield [_bench(setup, "plain", ["lifecycle-long"], OURS, setup.scale.nodes, number, 72)], 1


def _peers(setup: Setup, number: int) -> Batches:
    if setup.peers:
        yield [_bench(setup, "peers", ["lifecycle-long"], setup.peers, setup.scale.nodes, number, 73)], 1
        yield [_bench(setup, "peers", ["churn"], [*OURS, *setup.peers], 5, number, 12)], 1


def _list_compared(setup: Setup) -> list[str]:
    """Return this library and the gossip libraries."""
    return [OURS[0], *(peer for peer in setup.peers if peer.startswith(("memberlist", "kinship")))]


def _setups(setup: Setup, number: int) -> Batches:
    here, options = replace(setup, inventory=None), {"settle": 0.5, "limit": 60}  # it needs one machine
    usual, sizes = (7, (4, 7)) if setup.scale.is_small else (USUAL_SIZE, _SIZES)
    for nodes, seeds in (*product([usual], _OTHER_SEEDS), *product(sizes, [RECOMMENDED.seeds])):
        joining = Joining(seeds, encrypt=True)
        peers = [peer for peer in _list_compared(setup) if named(peer).supports(joining)]
        yield [_bench(here, "setups", ["bootstrap"], peers, nodes, number, nodes / 4, joining, **options)], 1
    for nodes in sizes:
        command = _python("benchmarks.floor", f"--members={nodes} --runs=1")
        yield [Step(f"floor-{nodes}-{number}", command, 2 + nodes / 30)], 1


def _larger(setup: Setup, number: int) -> Batches:
    for nodes in setup.scale.larger:
        peers = [*OURS, *setup.peers] if nodes <= setup.scale.compared_up_to else OURS
        # the paper kills ten members, and its peers need minutes to bootstrap
        options = {"fraction": 10 / nodes, "limit": 400} if nodes in PAPER_SIZES else {"limit": 120}
        yield [_bench(setup, "larger", ["lifecycle"], peers, nodes, number, 35 + nodes / 3, **options)], 1


def _slowed(setup: Setup, number: int) -> Batches:
    here = replace(setup, inventory=None)  # it needs one machine
    options = {"members-per-process": 50, "slow": 10, "kill": 10, "settle": 35, "limit": 400}
    if setup.scale.is_small:
        options = {"members-per-process": 4, "slow": 2, "kill": 1}
    others = [peer for peer in setup.peers if named(peer).has_groups]
    for nodes, (peers, seconds) in product(setup.scale.slowed, ((OURS, 160), (others, 400))):
        if peers:
            yield [_bench(here, "slowed", ["bootstrap-crash"], peers, nodes, number, seconds, **options)], 1
    if setup.scale.slowed:  # the paper's largest size
        nodes = 2 * setup.scale.slowed[-1]
        yield [_bench(here, "slowed", ["bootstrap-crash"], OURS[:1], nodes, number, 240, **options)], 1


def _spread(setup: Setup, number: int) -> Batches:
    small, here = setup.scale.is_small, replace(setup, inventory=None)
    options = {"spread": 1 if small else 10}
    yield [_bench(setup, "spread", ["bootstrap"], OURS, setup.scale.nodes, number, 35, **options)], 1
    options |= {"members-per-process": 4 if small else 50, "slow": 2 if small else 10, "limit": 400}
    for nodes in setup.scale.slowed:
        yield [_bench(here, "spread", ["bootstrap"], OURS, nodes, number, 80, **options)], 1


def _faults(setup: Setup, number: int) -> Batches:
    scale = setup.scale
    seconds = scale.fault + 2 * scale.fault_settle + scale.faulty

    def step(experiments: Sequence[str], peers: Sequence[str]) -> Step:
        options = {"settle": scale.fault_settle}
        return _bench(setup, "faults", experiments, peers, scale.faulty, number, seconds, **options)

    if setup.inventory is not None or setup.faults_in_turn:
        yield [step(FAULTS, [*OURS, *setup.peers])], 1
        return
    # timers dominate these runs, so the systems share the machine, and meet each fault under the same load
    for fault in FAULTS:
        steps = [step([fault], [peer]) for peer in (*OURS, *setup.peers)]
        yield steps, len(steps)


def _stability(setup: Setup, number: int) -> Batches:
    here, fault = replace(setup, inventory=None), setup.scale.fault if setup.scale.is_small else 120
    # the systems share the machine, as in _faults
    steps = [
        _bench(here, "stability", [name], [peer], 10, number, fault + 20, fault=fault)
        for name, peer in product(("flipflop-in", "loss-out"), _list_compared(setup))
    ]
    yield steps, len(steps)


def _noise(setup: Setup, number: int) -> Batches:
    scale, here = setup.scale, replace(setup, inventory=None)  # it needs one machine
    peers, settle = _list_compared(setup), 1.5 * scale.fault_settle
    seconds = scale.fault + 2 * settle + scale.faulty / 2
    for rate in NOISE:  # the systems share the machine, as in _faults
        steps = [
            _bench(here, "noise", [rate], [p], scale.faulty, number, seconds, settle=settle) for p in peers
        ]
        yield steps, len(steps)


def _cold(setup: Setup, number: int) -> Batches:
    yield [_bench(setup, "cold", ["bootstrap-cold"], [*OURS, *setup.peers], setup.scale.cold, number, 12)], 1


def _life(setup: Setup, number: int) -> Batches:
    others = [peer for peer in setup.peers if peer == "kinship-raised"]
    systems = " ".join(["rapid", *others][:: 1 if number % 2 else -1])
    small = " --idle=0.5 --restarts=1" if setup.scale.is_small else ""
    for workload, share in WORKLOADS.items():
        members = max(4, round(share * setup.scale.nodes))
        options = f"--runs=1 --workloads={workload} --{members=} --systems {systems}{small}"
        seconds = 170 if workload == "views" else 90
        yield [Step(f"{workload}-{number}", _python("benchmarks.life", options), seconds)], 1


def _calls(setup: Setup, number: int) -> Batches:
    options = f"--rounds=1 --seconds={0.2 if setup.scale.is_small else 1.5}"
    _, *command = _python("benchmarks.calls.latency", options)
    python = CALLS_PYTHON if "casty" in setup.peers and CALLS_PYTHON.exists() else sys.executable
    yield [Step(f"latency-{number}", (str(python), *command), 15)], 1


def _publish(setup: Setup, number: int) -> Batches:
    options = "--rounds=1 --listeners=2 --paced=20 --burst=100" if setup.scale.is_small else "--rounds=1"
    if shutil.which("redis-server") and find_spec("redis"):
        yield [Step(f"publish-{number}", _python("benchmarks.calls.publish", options), 90)], 1


def _locks(setup: Setup, number: int) -> Batches:
    has_zookeeper = "zookeeper" in setup.peers and JAR.exists() and find_spec("kazoo")
    options = "--names=0 --systems rapid zookeeper" if has_zookeeper else "--names=0 --systems rapid"
    options += " --seconds=0.2" if setup.scale.is_small else " --seconds=5"
    yield [Step(f"locks-{number}", _python("benchmarks.locks", options), 55)], 1


def _busy(setup: Setup, number: int) -> Batches:
    seconds = 1 if setup.scale.is_small else 120
    # Long calls in all processes delay the voters' grants. Short steps in all would only add competition
    # for the cores, which hides a starved thread.
    for busy, loads in (1, "loop uvloop blocking threads fastapi json"), (3, "json"):
        options = f"--systems=rapid --{seconds=} --{busy=} --loads {loads}"
        duration = (seconds + 8) * len(loads.split())
        yield [Step(f"busy-{busy}-{number}", _python("benchmarks.busy", options), duration)], 1


def _throughput(setup: Setup, number: int) -> Batches:
    options = "--seconds=0.2 --runs=1" if setup.scale.is_small else "--seconds=2 --runs=8"
    command = _python("benchmarks.busy", f"{options} --systems rapid none --loads loop threads fastapi")
    yield [Step("throughput", command, 135)], 1


def _torchrun(setup: Setup, number: int) -> Batches:
    options = "--backends=rapid --scenarios=kill" if setup.scale.is_small else ""
    if setup.pytorch is not None and setup.pytorch.exists():
        command = (*_python("benchmarks.torchrun", f"--no-targets {options}"), f"--python={setup.pytorch}")
        yield [Step(f"torchrun-{number}", (*command, f"--out={setup.out / 'torchrun'}"), 400)], 1


def _details(setup: Setup, number: int) -> Batches:
    for module, options, small, seconds in (
        ("cuts", "", "--sizes=100 --joiners=20 --rounds=1", 60),
        ("locks", "--systems=rapid --seconds=1", "--systems=rapid --seconds=0.1 --names=100", 240),
    ):
        command = _python(f"benchmarks.{module}", small if setup.scale.is_small else options)
        yield [Step(module, command, seconds)], 1


def _placement(setup: Setup, number: int) -> Batches:
    options = "--repeat=2 --most=20" if setup.scale.is_small else "--repeat=5"
    yield [Step(f"sizes-{number}", _python("benchmarks.declarative", f"sizes {options}"), 70)], 1
    yield [Step(f"tight-{number}", _python("benchmarks.declarative", f"tight --zones {options}"), 25)], 1


def _application(setup: Setup, part: str, number: int, module: str, options: str, seconds: float) -> Step:
    return Step(f"run-{number}", (*_python(module, options), f"--out={setup.out / part}"), seconds)


def _discovery(setup: Setup, number: int) -> Batches:
    peers = ["rapid-embedded", *(peer for peer in setup.peers if peer != "zookeeper")][:3]
    options = f"--peers={','.join(peers)} --settle=3 --before=5 --after=20 --backends=50 --failures=10"
    if setup.scale.is_small:
        options += " --settle=0.3 --before=1 --after=7 --backends=5 --failures=1 --rate=50"
    module = "benchmarks.applications.discovery"
    yield [_application(setup, "discovery", number, module, options, 36 * len(peers))], 1


def _datastore(setup: Setup, number: int) -> Batches:
    options = "--settle=3 --before=8 --after=30"
    if setup.scale.is_small:
        options = "--settle=1 --before=1 --after=2 --servers=10 --rate=20"
    module = "benchmarks.applications.datastore"
    yield [_application(setup, "datastore", number, module, options, 92)], 1


def _exclusive(setup: Setup, number: int) -> Batches:
    systems = ["exclusive", "plain", *(["election"] if "zookeeper" in setup.peers else [])]
    options = "--members=3 --settle=0.3 --window=0.3 --stop=1 --cut=1" if setup.scale.is_small else ""
    options += f" --systems={','.join(systems)}"
    yield [_application(setup, "exclusive", number, "benchmarks.exclusive.faults", options, 85)], 1


def _waits(setup: Setup, number: int) -> Batches:
    cases = {3: (1, 2)} if setup.scale.is_small else {5: (9, 20), 50: (5, 200)}
    steps = [
        Step(f"waits-{members}", _python("benchmarks.waits", f"--{members=} --{seeds=}"), seconds)
        for members, (seeds, seconds) in cases.items()
    ]
    yield steps, setup.jobs


def _simulated(setup: Setup, number: int) -> Batches:
    smallest = setup.scale.simulated[0]
    cases = [
        *((name, smallest, 60) for name in SIMULATED_FAULTS),
        ("crash", smallest, 12),
        *(("bootstrap", nodes, nodes / 300) for nodes in setup.scale.simulated),
    ]
    steps = [
        Step(
            f"{name}-{nodes}-{voters}",
            _python("benchmarks.paper.simulations", f"{name} --{nodes=} --{voters=}"),
            seconds,
        )
        for name, nodes, seconds in cases
        for voters in VOTERS
    ]
    yield steps, setup.jobs


def _seed_members(nodes: int) -> str:
    """Return the option for five seeds, where one could not accept all connections in time."""
    return " --seed-members=5" if nodes > 3000 else ""


def _growth(setup: Setup, number: int) -> Batches:
    steps = [
        Step(
            f"load-{nodes}-{voters}",
            _python("benchmarks.paper.studies", f"load --{nodes=} --{voters=}{_seed_members(nodes)}"),
            2 + nodes / 30,
        )
        for nodes in sorted(setup.scale.growth, reverse=True)
        for voters in VOTERS
    ]
    yield steps, setup.jobs


def _studies(setup: Setup, number: int) -> Batches:
    small, plot = setup.scale.is_small, f"--plot={setup.out / 'studies' / 'conflicts.svg'}"
    size, count, sizes = (100, 1, "20,30") if small else (1000, 20, "200,1000")
    for name, options, seconds in (
        ("conflicts", f"--nodes={size} --l=4 --repetitions={count} --jobs={setup.jobs}", 120),
        ("spectrum", f"--nodes={sizes} --clusters={count}", 10),
        ("growth", f"--nodes={sizes}" if small else "", 120),
    ):
        command = _python("benchmarks.paper.studies", f"{name} {options}")
        yield [Step(name, (*command, plot) if name == "conflicts" else command, seconds)], 1
    for seed in (1, 2, 3):  # the first two studies repeat their cases themselves
        command = _python("benchmarks.paper.studies", f"costs --nodes={sizes} --{seed=}")
        yield [Step(f"costs-{seed}", command, 20)], 1


@dataclass(frozen=True, slots=True)
class Part:
    """A part that can be chosen by name. One that ``repeats`` runs once in each round."""

    what: str
    plan: Callable[[Setup, int], Batches]
    repeats: bool = True
    is_simulated: bool = False


PARTS = {
    "plain": Part("bootstrap, idle, crash, freeze and restarts of a plain program", _plain),
    "peers": Part("the same for the other libraries, and a restart among five for all", _peers),
    "setups": Part("encrypted bootstrap of 10 to 100, with each kind of seeds, and on bare grpcio", _setups),
    "larger": Part("bootstrap, idle and crash at the largest sizes that fit", _larger),
    "slowed": Part("bootstrap and crash of 1,000 and 2,000 on one machine, with slowed timers", _slowed),
    "spread": Part("bootstrap with joiners that begin within 10 s, for the paper's table 1", _spread),
    "faults": Part("packet loss and flip-flop; needs root", _faults),
    "stability": Part("view changes in two minutes of the paper's two faults; needs root", _stability),
    "noise": Part("loss on every link; needs root", _noise),
    "cold": Part("bootstrap including the start of the processes", _cold),
    "life": Part("the life of a service with views, shards or messages, beside kinship", _life),
    "calls": Part("latency and throughput of calls", _calls),
    "publish": Part("messages to all members, beside Redis; needs redis-server", _publish),
    "locks": Part("locks, beside ZooKeeper's where it is installed", _locks),
    "busy": Part("removals and interruptions under a saturated application", _busy),
    "throughput": Part("the work of such an application, with and without a member", _throughput, False),
    "torchrun": Part("elastic training beside c10d; needs root and PyTorch", _torchrun),
    "placement": Part("the time for a plan", _placement),
    "discovery": Part("the paper's service discovery with nginx", _discovery),
    "datastore": Part("the paper's transaction platform; needs root", _datastore),
    "exclusive": Part("exclusive work under faults; needs root", _exclusive),
    "waits": Part("the waits of a service with a host for each member, simulated", _waits, False, True),
    "details": Part("large cuts, and the memory of many locks", _details, repeats=False),
    "simulated": Part("the paper's experiments at its sizes, simulated", _simulated, False, True),
    "studies": Part("conflicting proposals, the spectrum and costs, simulated", _studies, False, True),
    "growth": Part("bootstrap and crash up to 10,000 members, simulated", _growth, False, True),
}


def plan_batches(setup: Setup, parts: Sequence[str], runs: int) -> Iterator[Batch]:
    """Yield the batches in rounds, so that the systems alternate and every figure gets a first run early."""
    for number in range(1, runs + 1):
        for name, part in PARTS.items():
            if name in parts and (part.repeats or number == 1):
                for steps, jobs in part.plan(setup, number):
                    if setup.scale.is_small:
                        steps = [replace(step, seconds=step.seconds / 4) for step in steps]
                    yield Batch(name, tuple(steps), jobs)
