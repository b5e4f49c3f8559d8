"""Chooses the kind of random world for a seed, and runs it."""

import gc
from collections import Counter

from rapid.simulation.random_worlds.base import RandomWorld
from rapid.simulation.random_worlds.churn import CHURN, Churn
from rapid.simulation.random_worlds.crowds import CROWDS, Crowds
from rapid.simulation.random_worlds.dead_member import DEAD_MEMBER, DeadMember
from rapid.simulation.random_worlds.durable_voters import DURABLE_VOTERS, DurableVoters
from rapid.simulation.random_worlds.forcing import FORCING, FORCING_EXTRAS, Forcing
from rapid.simulation.random_worlds.intruder import INTRUDER, Intruder
from rapid.simulation.random_worlds.lasting_fault import LASTING_FAULT, LASTING_FAULT_EXTRAS, LastingFault
from rapid.simulation.random_worlds.left_behind import LEFT_BEHIND, LeftBehind
from rapid.simulation.random_worlds.merging import MERGING, SEED_LOST, Merging, SeedLost
from rapid.simulation.random_worlds.mistaken import MISTAKEN, Mistaken
from rapid.simulation.random_worlds.one_faulty import ONE_FAULTY, ONE_FAULTY_EXTRAS, OldFaults, OneFaulty
from rapid.simulation.random_worlds.outcome import Outcome
from rapid.simulation.random_worlds.overloaded import OVERLOADED, Overloaded
from rapid.simulation.random_worlds.owning import OWNING, Owning
from rapid.simulation.random_worlds.planned_stops import PLANNED_STOPS, PlannedStops
from rapid.simulation.random_worlds.power_loss import CHANGES, POWER_LOSS, PowerLoss
from rapid.simulation.random_worlds.random_faults import FAULTS, PATHS, RandomFaults, Reduced
from rapid.simulation.random_worlds.recycled import RECYCLED, Recycled
from rapid.simulation.random_worlds.reseeding import RESEEDING, SEED_STOPS, Reseeding
from rapid.simulation.random_worlds.restarts import RESTARTS, Restarts
from rapid.simulation.random_worlds.voting import VOTING, Voting
from rapid.simulation.random_worlds.writing import WRITING, WritingFleet, WritingForcing, WritingPowerLoss

KIND_BY_REMAINDER: dict[int, type[RandomWorld]] = {
    2: OneFaulty,
    4: LastingFault,
    14: DeadMember,
    36: OldFaults,
    7: Merging,
    17: Merging,
    9: Forcing,
    19: Forcing,
    5: Reduced,
    25: Reduced,
    12: LeftBehind,
    32: SeedLost,
    33: Mistaken,
    22: Restarts,
    24: PowerLoss,
    34: PowerLoss,
    37: Recycled,
    39: Intruder,
    11: Owning,
    21: Owning,
    31: Voting,
    35: Voting,
    13: Reseeding,
    27: Reseeding,
    16: DurableVoters,
    29: DurableVoters,
    18: WritingFleet,
    28: WritingPowerLoss,
    38: WritingForcing,
    26: Crowds,
    6: Churn,
    23: Overloaded,
    15: PlannedStops,
    30: PlannedStops,
}
"""The kind of world by the seed modulo 40. All other seeds give :class:`RandomFaults`."""
ALL_FAULTS = (
    *FAULTS,
    "no restart",
    *ONE_FAULTY,
    *ONE_FAULTY_EXTRAS,
    *MERGING,
    SEED_LOST,
    *FORCING,
    *FORCING_EXTRAS,
    *LEFT_BEHIND,
    *RECYCLED,
    *RESTARTS,
    *INTRUDER,
    *MISTAKEN,
    *VOTING,
    *OWNING,
    *CHANGES,
    *POWER_LOSS,
    *WRITING,
    *RESEEDING,
    SEED_STOPS,
    *DURABLE_VOTERS,
    *CROWDS,
    *CHURN,
    *OVERLOADED,
    *DEAD_MEMBER,
    *LASTING_FAULT,
    *LASTING_FAULT_EXTRAS,
    *PLANNED_STOPS,
)
"""The names of all faults in all kinds of worlds."""


def kind_of(seed: int) -> type[RandomWorld]:
    """Return the class of the random test scenario that this random seed runs."""
    return KIND_BY_REMAINDER.get(seed % 40, RandomFaults)


def run_seed(seed: int, *, canary: bool = False) -> Outcome:
    """Run the world of one seed and return its outcome.

    Garbage collection is disabled meanwhile, because nearly all objects live until the world's end. They are
    still in the youngest generation then, so collecting that is enough.
    """
    enabled = gc.isenabled()
    gc.disable()
    try:
        return kind_of(seed)(seed, canary=canary).run()
    finally:
        gc.collect(0)
        if enabled:
            gc.enable()


def never_occurred(stats: Counter[str], faults: Counter[str]) -> list[str]:
    """Return the faults and the paths of the protocol that never occurred in a run."""
    return [name for name in ALL_FAULTS if not faults[name]] + [path for path in PATHS if not stats[path]]
