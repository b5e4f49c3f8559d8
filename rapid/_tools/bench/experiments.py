"""The experiments, which are the same for every peer."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple

from rapid._tools.agent.fleet import AgentProcess
from rapid._tools.bench.faults import flipflop, loss, noise
from rapid._tools.bench.network import inbound, outbound
from rapid._tools.bench.trial import RESTARTED, Trial

type Options = Mapping[str, float]
type Steps = Callable[[Trial, Options], Awaitable[None]]

COLD = "bootstrap-cold"
"""The name of ``bootstrap`` with ``--cold``. It differs, so that no table or figure mixes them."""
START = {"bootstrap": "warm", COLD: "cold"}
"""A warm bootstrap begins with running processes, and a cold one includes their start."""


class Experiment(NamedTuple):
    """An experiment and the ``options`` that affect its results. Runs with different options are not mixed.

    With ``networks`` each process has its own network, which needs root.
    """

    what: str
    run: Steps
    options: tuple[str, ...]
    networks: bool = False


def share(nodes: int, fraction: float) -> int:
    """Return this fraction of the members, but at least one."""
    return max(1, round(nodes * fraction))


def count_victims(nodes: int, options: Options) -> int:
    """Return the number of members that fail at once in a run with these options."""
    return share(nodes, options["fraction"]) if "fraction" in options else int(options.get("kill", 0))


async def bootstrap(trial: Trial, options: Options) -> None:
    """All processes join at once. In the following pause no view should change."""
    await trial.form()
    await trial.wait(options["settle"], "settling")
    trial.measure_last("settled")


async def bootstrap_cold(trial: Trial, options: Options) -> None:
    """All processes start and join at once. The time includes their start."""
    await trial.form_cold()
    await trial.wait(options["settle"], "settling")
    trial.measure_last("settled")


async def crash(trial: Trial, options: Options) -> None:
    """Some members are killed at once. Measured until all others have a view of the right size."""
    await _lose(trial, options, trial.kill)


async def freeze(trial: Trial, options: Options) -> None:
    """Some members stop answering, as when their hosts fail. Connections to them are not refused."""
    await _lose(trial, options, trial.freeze)


async def _lose(trial: Trial, options: Options, how: Callable[[Sequence[AgentProcess]], None]) -> None:
    await trial.delay_fault()
    victims = trial.choose_victims(count_victims(trial.nodes, options))
    trial.measure("killed")
    how(victims)
    await trial.agree(trial.size)
    trial.measure("agreed")
    await trial.wait(options["settle"], "settling")
    trial.measure("settled")


async def idle(trial: Trial, options: Options) -> None:
    """Measure what a cluster costs while nothing happens."""
    trial.measure("idle")
    await trial.wait(options["window"], "idle")
    trial.measure("settled", memory=True)


async def churn(trial: Trial, options: Options) -> None:
    """One joiner after another leaves and restarts at its address, as in a rolling restart."""
    size = len(trial.members)
    for agent in trial.joiners[: int(options["restarts"])]:
        trial.measure("restart")
        await trial.stop(agent)
        again = await trial.start(str(agent), RESTARTED)
        await trial.until(lambda agent: agent.is_ready, [again], "not ready")
        again.release()
        await trial.agree(size)
    trial.measure("restarted")
    await trial.wait(options["settle"], "settling")
    await trial.agree(size)
    trial.measure("settled")


async def _bootstrap_first(trial: Trial, options: Options) -> None:
    """A bootstrap whose cluster keeps running for the next phase."""
    await trial.form()
    await trial.wait(options["settle"], "settling")
    trial.measure("settled", memory=True)


async def _idle_later(trial: Trial, options: Options) -> None:
    """Wait another ``settle`` seconds, then measure the cost of the idle cluster.

    The wait keeps the faster probes that follow a new view out of the measurement.
    """
    await trial.wait(options["settle"], "settling")
    await idle(trial, options)


def _form_first(phase: Steps) -> Steps:
    """Return an experiment that forms a cluster, lets it settle, and runs the phase."""

    async def run(trial: Trial, options: Options) -> None:
        await trial.form()
        await trial.wait(options["settle"], "settling")
        await phase(trial, options)

    return run


def _chain(sequence: str, what: str) -> Experiment:
    """Return an experiment that runs the phases of a sequence on one cluster, and has all their options."""
    names = SEQUENCES[sequence]

    async def run(trial: Trial, options: Options) -> None:
        for name in names:
            await _PHASES[name](trial, options)

    options = dict.fromkeys(option for name in names for option in EXPERIMENTS[name].options)
    return Experiment(what, run, tuple(options))


_PHASES = {
    "bootstrap": _bootstrap_first,
    "idle": _idle_later,
    "crash": crash,
    "freeze": freeze,
    "churn": churn,
}
SEQUENCES = {
    "bootstrap-crash": ("bootstrap", "crash"),
    "lifecycle": ("bootstrap", "idle", "crash"),
    "lifecycle-long": ("bootstrap", "idle", "crash", "freeze", "churn"),
}
"""Experiments that share one cluster, since starting its processes costs more than most of them."""


def list_phases(experiment: str) -> Sequence[str]:
    """Return the phases of a combined experiment such as ``lifecycle``, or else the experiment itself."""
    return SEQUENCES.get(experiment, (experiment,))


NOISE = {"noise-20": 20, "noise-30": 30}
"""The experiments with loss on all links, and its percentage."""

EXPERIMENTS = {
    "bootstrap": Experiment("N processes join at once; warm, since they run already", bootstrap, ("settle",)),
    COLD: Experiment("N processes are started at once, and join; cold", bootstrap_cold, ("settle",)),
    "crash": Experiment("some of them are killed", _form_first(crash), ("settle", "fraction")),
    "freeze": Experiment("some of them stop answering", _form_first(freeze), ("settle", "fraction")),
    "idle": Experiment("nothing happens", _form_first(idle), ("settle", "window")),
    "churn": Experiment("a rolling restart", _form_first(churn), ("settle", "restarts")),
    "loss-in": Experiment("one loses 80 % of what is sent to it", loss(inbound), ("settle", "fault"), True),
    "loss-out": Experiment("one loses 80 % of what it sends", loss(outbound), ("settle", "fault"), True),
    "flipflop-in": Experiment(
        "nothing reaches one, again and again", flipflop(inbound), ("settle", "fault", "period"), True
    ),
    "flipflop-out": Experiment(
        "nothing comes from one, again and again", flipflop(outbound), ("settle", "fault", "period"), True
    ),
    **{
        name: Experiment(f"every link loses {percent} %", noise(percent), ("settle", "fault"), True)
        for name, percent in NOISE.items()
    },
}
EXPERIMENTS |= {
    "bootstrap-crash": _chain("bootstrap-crash", "bootstrap and crash on one cluster"),
    "lifecycle": _chain("lifecycle", "bootstrap, idle and crash on one cluster"),
    "lifecycle-long": _chain("lifecycle-long", "the same, then freeze and churn among the survivors"),
}
ANY_LAYOUT = ("bootstrap", "crash", "freeze", "idle", "bootstrap-crash", "lifecycle")
"""The experiments in which members can share processes, and timers can be slowed."""
FORMING = ("bootstrap", COLD, *SEQUENCES)
"""The experiments that time the joins, and to which ``--spread`` applies."""
GROUPS = {
    "all": tuple(name for name in EXPERIMENTS if name not in (*SEQUENCES, *NOISE)),
    "noise": tuple(NOISE),
    "loss": ("loss-in", "loss-out"),
    "flipflop": ("flipflop-in", "flipflop-out"),
}
"""Names for several experiments."""
