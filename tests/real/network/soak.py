"""Real processes use TLS, shards, a lock, a schedule and messages under faults. Needs root on Linux.

The faults are kills, pauses, rolling restarts and a flapping link. Besides the nemesis's checks, no tick may
run twice, no message may be repeated or lost in silence, and all features must resume after the faults. Three
processes run throughout: their memory, descriptors and threads must not grow with time and faults.
"""

import argparse
import os
import secrets
import signal
import sys
import time
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path
from random import Random
from statistics import median, quantiles

from rapid._tools.bench.network import Network, obstacle

from . import soak_worker
from .nemesis import RECOVERY, Nemesis, report
from .soak_worker import FRESH, LOCK
from .workers import ROOT, Workers

LASTING = 3
"""This many hosts, the last ones, are never killed."""
POOLS = "event_engine", "asyncio_"
"""The names of the threads of gRPC's pool and of the event loop's, which both grow under load."""
GROWTH = {"kB": 4000, "descriptors": 4, "threads": 0, "threads in pools": 8}
"""By how much a process's lower quartile in the run's last quarter may exceed its median in the second.

A leak raises even the low values. Connections come and go with the faults, and bounded caches fill slowly.
"kB" is the allocated memory. The resident size stays several MB higher after a burst of connections.
"""
FEWEST_SAMPLES = 10
"""In each quarter. There is one each second."""
LONGEST_DAMPING = 300


class SoakWorkers(Workers):
    def __init__(self, folder, lasting):
        super().__init__(folder)
        self.lasting, self._sampled_at = lasting, 0

    def at_work(self):
        """Whether the lock and the schedule work too, and the owners of items hear each other's messages."""
        newest, since = self.log.newest, time.monotonic() - FRESH
        names = [name for name, _ in self.running.values()]
        owners = set().union(*self.owners(since).values())
        senders = {newest[owner, "bound"]["endpoint"] for owner in owners}
        return (
            super().at_work()
            and any(self.log.last_steps.get((name, LOCK), 0) > since for name in names)
            and any(newest.get((name, "tick"), {"t": 0})["t"] > since for name in names)
            and all(senders <= set(newest.get((one, "heard"), {}).get("senders", ())) for one in owners)
        )

    def reap(self):
        super().reap()
        if time.monotonic() > self._sampled_at + 1:
            self._sampled_at = time.monotonic()
            for name, process in (self.running[host] for host in self.lasting if host in self.running):
                if heap := self.log.newest.get((name, "heap")):
                    with suppress(FileNotFoundError, ProcessLookupError):  # one of its threads has just ended
                        self.record("usage", process=name, kB=heap["kB"], **measure_usage(process.pid))


def measure_usage(pid):
    proc = Path(f"/proc/{pid}")
    threads = [(task / "comm").read_text() for task in (proc / "task").iterdir()]
    pooled = sum(name.startswith(POOLS) for name in threads)
    return {
        "descriptors": len(os.listdir(proc / "fd")),
        "threads": len(threads) - pooled,
        "threads in pools": pooled,
    }


class Soak(Nemesis):
    program = soak_worker.__file__

    def list_faults(self):
        return [self.kill, self.kill, self.stop, self.stop, self.flap, self.flap, self.roll]

    def kill(self):
        for host in self._some(self._workers.running.keys() & set(self._hosts[:-LASTING])):
            self._workers.kill(host)

    def flap(self):
        host, direction = self._random.choice(self._hosts), self._random.choice([1, -1])
        for _ in range(self._random.randint(2, 5)):
            self._set_losses({(host, other)[::direction]: 100 for other in self._hosts if other != host})
            self._workers.wait(self._random.uniform(1, 8))
            self.heal()
            self._workers.wait(self._random.uniform(1, 8))

    def roll(self):
        workers = self._workers
        for host in self._hosts[:-LASTING]:
            if host in workers.running.keys() - workers.stopped:
                workers.terminate(host)
                if not workers.wait(30, lambda host=host: host not in workers.running):
                    workers.kill(host)  # as a supervisor does
                self._start(host)
                name = workers.running[host][0]
                workers.wait(15, lambda name=name: (name, "heard") in workers.log.newest)


def find_problems(entries):
    ticks = Counter(entry["due"] for entry in entries if entry["kind"] == "tick")
    yield from (f"the tick {due} ran {count} times" for due, count in ticks.items() if count > 1)
    yield from (f"{e['process']}: {e['text']} at {e['t']:.2f}" for e in entries if e["kind"] == "disorder")
    yield from ("some process did not return to the view" for e in entries if e["kind"] == "apart")
    samples = defaultdict(list)
    for entry in entries:
        if entry["kind"] == "usage":
            samples[entry["process"]].append(entry)
    if len(samples) != LASTING:
        yield f"{len(samples)} processes ran on the {LASTING} lasting hosts"
    for process, own in samples.items():
        if (quarter := len(own) // 4) < FEWEST_SAMPLES:
            yield f"{process} has too few samples for a trend"
            continue
        for name, allowed in GROWTH.items():
            values = [sample[name] for sample in own]
            early, late = median(values[quarter : 2 * quarter]), quantiles(values[-quarter:])[0]
            print(f"{process}: {name}: first {values[0]}, then {early:g}, at last {late:g}")
            if late > early + allowed:
                yield f"{process} grew from {early:g} to {late:g} {name}"


def run(seed, seconds, folder, members, listed):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    os.environ["RAPID_SECRET"] = secrets.token_urlsafe(32)
    os.environ["PYTHONMALLOC"] = "malloc"  # so that the heap includes Python's objects
    with Network(members) as network, SoakWorkers(folder, range(members)[-LASTING:]) as workers:
        workers.record("setup", name="state", seed=seed)
        Soak("state", seed, network, workers, ROOT, listed).run(seconds)
        if not workers.wait(LONGEST_DAMPING + RECOVERY, workers.agree):
            workers.record("apart")
        workers.record("end")


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.real.network.soak", description=__doc__)
    add = parser.add_argument
    add("--seconds", type=float, default=600, help="how long the faults last (default: 600)")
    add("--seed", type=int, default=Random().randrange(10**6), help="of the faults (default: a new one)")
    add("--members", type=int, default=9, help="how many processes run (default: 9)")
    add("--list-all", action="store_true", help="give every member as a seed, not only three")
    add("--judge", type=Path, metavar="FOLDER", help="only judge the logs of an earlier run")
    options = parser.parse_args()
    folder = options.judge
    if not folder:
        if reason := obstacle():
            parser.error(f"cannot create a network: {reason}")
        folder = ROOT / "build" / "soak" / f"{time.strftime('%Y%m%d-%H%M%S')}-{options.seed}"
        print(f"seed {options.seed}, {options.seconds:g} s, logs in {folder}", flush=True)
        listed = options.members if options.list_all else None
        run(options.seed, options.seconds, folder, options.members, listed)
    return 0 if report(folder, find_problems) else 1


if __name__ == "__main__":
    sys.exit(main())
