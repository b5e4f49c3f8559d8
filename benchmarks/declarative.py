"""Measures plans by a policy in SQL beside a greedy plan, a plain program, and a hash ring.

python -m benchmarks.declarative sizes [--repeat 20]
python -m benchmarks.declarative tight [--repeat 50]

``sizes`` removes one member in twenty (one of five) from clusters that are 60 % full afterwards. ``tight``
places all shards of clusters that are 95 % full then, with three shards for each member. The three shards of
a tenant must be on different members, and with ``--zones`` in different ones of three zones. There is always
a placement: the clusters are made from one. Moves and the load of the busiest member are means over the valid
placements.
"""

import argparse
import math
import random
import sqlite3
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from statistics import mean
from time import perf_counter
from typing import Any

from ortools.sat.python import cp_model

from benchmarks.output import Result, record, summarize_times
from rapid import Endpoint, HashRing, Member, NodeId
from rapid.declarative import Infeasible, Model, Plan, SolveTimeout

SIZES = ((20, 5, 0.5), (250, 25, 1.0), (500, 50, 1.0), (1000, 100, 1.0), (2000, 200, 2.0), (5000, 500, 5.0))
"""Shards, members, and the seconds for a plan."""
TIGHT = ((15, 5, 1.0), (36, 12, 1.0), (72, 24, 1.0))
NAIVE_CHOICES = 100_000
"""The plain program is not written for more choices than this."""

SCHEMA = """
CREATE TABLE members (member TEXT PRIMARY KEY, capacity INTEGER, zone TEXT);
CREATE TABLE shards (
    shard TEXT PRIMARY KEY, load INTEGER, tenant INTEGER,
    controllable__member TEXT REFERENCES members (member)
);
"""
POLICY = """
CREATE CONSTRAINT capacity AS
SELECT * FROM shards JOIN members ON shards.controllable__member = members.member
GROUP BY members.member CHECK sum(shards.load) <= members.capacity;
{apart}
CREATE CONSTRAINT fewest_moves AS
SELECT * FROM shards WHERE controllable__member = previous(controllable__member) MAXIMIZE count(*);
CREATE CONSTRAINT usage AS
SELECT members.member, sum(shards.load) AS load
FROM shards JOIN members ON shards.controllable__member = members.member GROUP BY members.member;
CREATE CONSTRAINT balance AS SELECT * FROM usage MAXIMIZE -max(load);
"""
BY_MEMBER = """
CREATE CONSTRAINT apart AS
SELECT * FROM shards a JOIN shards b ON a.tenant = b.tenant AND a.shard < b.shard
CHECK a.controllable__member != b.controllable__member;
"""
BY_ZONE = """
CREATE CONSTRAINT apart AS
SELECT * FROM shards JOIN members ON shards.controllable__member = members.member
GROUP BY shards.tenant CHECK all_different(members.zone);
"""


@dataclass(frozen=True)
class Case:
    """A cluster some of whose members are gone."""

    capacities: dict[str, int]
    shards: list[tuple[str, int, int]]
    """Name, load and tenant."""
    before: dict[str, str]
    zones: dict[str, str]
    """The zone of each member. Without zones, each member is one."""

    def is_valid(self, placed: dict[str, str]) -> bool:
        """Whether a placement keeps the capacities, and the shards of each tenant apart."""
        loads: Counter[str] = Counter()
        for shard, load, _ in self.shards:
            loads[placed[shard]] += load
        pairs = {(tenant, self.zones[placed[shard]]) for shard, _, tenant in self.shards}
        return len(pairs) == len(self.shards) and all(load <= self.capacities[m] for m, load in loads.items())


def make(
    seed: int, shards: int, members: int, full: float, *, anew: bool = False, zones: bool = False
) -> Case:
    """A case with a placement that moves nothing but the shards of the members that are gone.

    With ``anew`` all members are new, so that everything is to be placed. With ``zones`` there are three.
    """
    rng = random.Random(f"{seed} {shards} {members} {full}")
    gone = max(1, members // 20)
    names = [f"member-{n:03}" for n in range(members)]
    there = names[gone:]
    zone_of = {member: f"zone-{n % 3}" if zones else member for n, member in enumerate(there)}
    by_zone = [[member for n, member in enumerate(there) if n % 3 == zone] for zone in range(3)]
    loads: Counter[str] = Counter()
    rows, goal = [], {}
    for tenant in range(0, shards, 3):
        three = [rng.choice(own) for own in by_zone] if zones else rng.sample(there, 3)
        for number, member in enumerate(three[: shards - tenant]):
            shard, load = f"shard-{tenant + number:04}", rng.randint(5, 50)
            rows.append((shard, load, tenant))
            goal[shard] = member
            loads[member] += load
    lost = set(rng.sample(sorted(goal), shards * gone // members))
    before = {
        shard: rng.choice(names[:gone]) if anew or shard in lost else member for shard, member in goal.items()
    }
    capacities = {member: math.ceil(max(loads[member], 1) / full) for member in there}
    return Case(capacities, rows, before, zone_of)


type Placed = dict[str, str]
type Values = dict[str, float]


def declared(case: Case, seconds: float) -> tuple[Placed | None, Plan | None]:
    """By the policy above."""
    db = sqlite3.connect(":memory:")
    db.executescript(SCHEMA)
    db.executemany(
        "INSERT INTO members VALUES (?, ?, ?)",
        [(member, capacity, case.zones[member]) for member, capacity in case.capacities.items()],
    )
    db.executemany(
        "INSERT INTO shards VALUES (?, ?, ?, ?)", [(*row, case.before[row[0]]) for row in case.shards]
    )
    has_zones = len(set(case.zones.values())) < len(case.zones)
    compiled = Model(db, POLICY.format(apart=BY_ZONE if has_zones else BY_MEMBER))
    began = perf_counter()
    try:
        plan = compiled.solve(seconds)
    except Infeasible, SolveTimeout:
        return None, None
    finally:
        TIMES.append(perf_counter() - began)
        db.close()
    return case.before | {str(move.key[0]): str(move.after) for move in plan.moves}, plan


TIMES: list[float] = []
"""What the newest calls have taken, without the making of tables."""


def greedy(case: Case, seconds: float) -> Placed | None:
    """The largest first, onto the least loaded member that may take it."""
    return _greedy(case, lambda member, load: load)


def greedy_by_room(case: Case, seconds: float) -> Placed | None:
    """The largest first, onto the member with the most room."""
    return _greedy(case, lambda member, load: load - case.capacities[member])


def _greedy(case: Case, cost: Callable[[str, int], int]) -> Placed | None:
    began = perf_counter()
    placed = {shard: member for shard, member in case.before.items() if member in case.capacities}
    loads = Counter(dict.fromkeys(case.capacities, 0))
    tenants = set()
    for shard, load, tenant in case.shards:
        if shard in placed:
            loads[placed[shard]] += load
            tenants.add((tenant, case.zones[placed[shard]]))
    for shard, load, tenant in sorted(case.shards, key=lambda row: -row[1]):
        if shard not in placed:
            able = [
                m
                for m in loads
                if loads[m] + load <= case.capacities[m] and (tenant, case.zones[m]) not in tenants
            ]
            if not able:
                TIMES.append(perf_counter() - began)
                return None
            member = placed[shard] = min(able, key=lambda m: cost(m, loads[m]))
            loads[member] += load
            tenants.add((tenant, case.zones[member]))
    TIMES.append(perf_counter() - began)
    return placed


def naive(case: Case, seconds: float) -> Placed | None:
    """A Boolean for each shard and member, and one weighted objective."""
    began = perf_counter()
    program = cp_model.CpModel()
    on: dict[tuple[str, str], Any] = {
        (s, m): program.new_bool_var("") for s, _, _ in case.shards for m in case.capacities
    }
    for shard, _, _ in case.shards:
        program.add_exactly_one(on[shard, m] for m in case.capacities)
    total = sum(load for _, load, _ in case.shards)
    busiest = program.new_int_var(0, total, "")
    tenants: dict[int, list[str]] = {}
    for shard, _, tenant in case.shards:
        tenants.setdefault(tenant, []).append(shard)
    for m, capacity in case.capacities.items():
        load_of = sum(load * on[s, m] for s, load, _ in case.shards)
        program.add(load_of <= capacity)
        program.add(load_of <= busiest)
    for zone in set(case.zones.values()):
        for own in tenants.values():
            program.add_at_most_one(on[s, m] for s in own for m in case.capacities if case.zones[m] == zone)
    stay = sum(on[s, m] for s, m in case.before.items() if m in case.capacities)
    program.maximize((total + 1) * stay - busiest)
    solver = cp_model.CpSolver()
    solver.parameters.num_workers = 1
    solver.parameters.max_time_in_seconds = max(0.001, seconds - (perf_counter() - began))
    status = solver.solve(program)
    TIMES.append(perf_counter() - began)
    if status not in (cp_model.OPTIMAL, cp_model.FEASIBLE):
        return None
    return {s: m for (s, m), variable in on.items() if solver.boolean_value(variable)}


def ring(case: Case, seconds: float) -> Placed:
    """By hash, which knows neither loads nor tenants. Before, it was one by hash as well."""
    began = perf_counter()
    members = {
        Member(
            Endpoint(name, 7400), NodeId(name.encode().ljust(16, b".")[:16]), {"weight": str(capacity)}
        ): name
        for name, capacity in case.capacities.items()
    }
    owner = HashRing(list(members)).owner
    placed = {shard: members[owner(shard)] for shard, _, _ in case.shards}
    TIMES.append(perf_counter() - began)
    return placed


def summary(case: Case, placed: Placed | None) -> tuple[int, int] | None:
    """The moves, and the load of the busiest; None when the placement is not valid."""
    if placed is None or not case.is_valid(placed):
        return None
    loads: Counter[str] = Counter()
    for shard, load, _ in case.shards:
        loads[placed[shard]] += load
    return sum(placed[s] != m for s, m in case.before.items()), max(loads.values())


def measure(solve: Callable[[Case, float], Placed | None], cases: Sequence[Case], seconds: float) -> Values:
    """Place all cases in one way."""
    TIMES.clear()
    found = [figures for case in cases if (figures := summary(case, solve(case, seconds))) is not None]
    values = summarize_times(TIMES) | {"valid": len(found)}
    if found:
        values |= {"moves": mean(moves for moves, _ in found), "busiest": mean(load for _, load in found)}
    return values


def compare(cases: Sequence[Case], seconds: float) -> Iterator[tuple[str, Values]]:
    """Yield the figures of each way to place the same cases."""
    plans: list[Plan] = []

    def by_policy(case: Case, limit: float) -> Placed | None:
        placed, plan = declared(case, limit)
        if plan is not None:
            plans.append(plan)
        return placed

    values = measure(by_policy, cases, seconds)
    for at, name in enumerate(("moves_proven", "balance_proven")):
        values[name] = sum(plan.objectives[at].is_proven for plan in plans)
    yield "policy", values
    yield "greedy", measure(greedy, cases, seconds)
    yield "greedy by room", measure(greedy_by_room, cases, seconds)
    if len(cases[0].shards) * len(cases[0].capacities) <= NAIVE_CHOICES:
        yield "naive", measure(naive, cases, seconds)
    yield "ring", measure(ring, cases, seconds)


def measure_all(options: argparse.Namespace) -> Iterator[Result]:
    """Yield a result for each size and way."""
    sizes, full = (SIZES, 0.6) if options.what == "sizes" else (TIGHT, 0.95)
    for shards, members, seconds in (size for size in sizes if size[0] <= options.most):
        seeds = range(options.repeat)
        cases = [make(seed, shards, members, full, anew=full > 0.9, zones=options.zones) for seed in seeds]
        variant = f"{shards} on {members}, {100 * full:.0f} % full"
        if options.zones:
            variant += ", with zones"
        for way, values in compare(cases, seconds):
            yield Result("placement", way, members, values, variant)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("what", choices=("sizes", "tight"))
    parser.add_argument("--repeat", type=int, default=20, help="cases of each size")
    parser.add_argument("--most", type=int, default=5000, help="no size with more shards than this")
    parser.add_argument("--zones", action="store_true", help="the shards of a tenant are in different zones")
    record(measure_all(parser.parse_args(arguments)))
    return 0


if __name__ == "__main__":
    sys.exit(main())
