"""Checks the ticks of schedules: none runs twice, and each runs or is reported."""

from collections import defaultdict
from dataclasses import dataclass
from datetime import datetime
from itertools import pairwise

SKEW = 2.0
"""Seconds by which wall clocks may differ for no tick to repeat in another cluster: two probe intervals."""


@dataclass
class Run:
    tick: int
    term: object
    is_finished: bool = False

    @property
    def cluster_id(self):
        return self.term.token.cluster_id


class Ticks:
    def __init__(self, ledger, hosts):
        self._ledger, self._hosts = ledger, hosts
        self.runs = defaultdict(list)
        self.skew = 0.0
        """The most by which two wall clocks have differed."""

    def compare_clocks(self):
        clocks = [self._ledger.network.wall_clock(host) for host in self._hosts]
        self.skew = max(self.skew, (max(clocks) - min(clocks)).total_seconds())

    def starts(self, schedule, tick, term):
        self.compare_clocks()
        ledger, run, runs = self._ledger, Run(round(tick.timestamp()), term), self.runs[schedule.name]
        ledger.counts["ticks"] += 1
        early = (tick - ledger.network.wall_clock()).total_seconds()
        if tick.timestamp() % schedule.every or early > self.skew + ledger.plan.latency:
            ledger.violate("tick is due", f"{term} starts {tick} at {ledger.network.wall_clock()}")
        for earlier in runs:
            if earlier.tick == run.tick and not self._may_repeat(schedule, earlier, run):
                ledger.violate(
                    "tick runs once", f"{term} runs {tick} of {schedule.name} after {earlier.term}"
                )
        runs.append(run)
        return run

    def _may_repeat(self, schedule, earlier, run):
        troubles, since, now = self._ledger.troubles, earlier.term.began, run.term.began
        if earlier.cluster_id != run.cluster_id and (self.skew >= SKEW or troubles.hid_clusters(since, now)):
            return True
        return schedule.at_least_once and bool(troubles.between(since, now))

    def check_gaps(self, schedule):
        """Check that the ticks between any two that ran were reported as missed or interrupted."""
        ledger, every = self._ledger, schedule.every
        reported = self._reported(schedule)
        if reported and schedule.max_lateness >= 60 and not ledger.troubles and self.skew < 30:
            ledger.violate("every tick", f"{schedule.name} missed ticks without a fault")
        for one, other in pairwise(sorted(self.runs[schedule.name], key=lambda run: run.tick)):
            silent = _count_outside(range(one.tick + every, other.tick, every), reported)
            faults = ledger.troubles.between(one.term.began, other.term.began)
            if one.cluster_id != other.cluster_id:
                continue  # a new cluster starts with the next tick
            # a process that is killed between its claim and its job takes that tick with it
            if silent > (0 if schedule.at_least_once else len(faults)):
                ledger.violate(
                    "every tick", f"{silent} ticks of {schedule.name} after {one.term} are missing"
                )
            if schedule.at_least_once and not one.is_finished and other.tick != one.tick:
                runs = self.runs[schedule.name]
                if not any(run.tick == one.tick and run.is_finished for run in runs):
                    ledger.violate("at least once", f"the tick of {one.term} never finished")

    def _reported(self, schedule):
        found = []
        for entry in self._ledger.network.events:
            first = entry.fields.get("first") or entry.fields.get("tick")
            is_report = entry.event in ("ticks were missed", "a tick was interrupted")
            if is_report and entry.fields["schedule"] == schedule.name:
                start, count = round(datetime.fromisoformat(first).timestamp()), entry.fields.get("count", 1)
                found.append(range(start, start + count * schedule.every, schedule.every))
                self._ledger.counts[entry.event] += 1
        return sorted(found, key=lambda ticks: ticks.start)


def _count_outside(ticks, reported):
    """Return how many ticks lie in none of the sorted ranges, without a look at each."""
    outside, at = 0, ticks.start
    for known in reported:
        outside += len(range(at, min(known.start, ticks.stop), ticks.step))
        at = max(at, known.stop)
    return outside + len(range(at, ticks.stop, ticks.step))
