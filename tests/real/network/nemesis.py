"""Five real processes do exclusive work while random faults strike them. Needs root on Linux.

The faults are kills, stops, restarts, partitions and one-way loss. Each set-up runs in network namespaces of
its own, side by side with the others. The exit status is 1 if the promise in oracle.py was broken, a worker
crashed, or the work did not resume after the faults.
"""

import argparse
import signal
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from random import Random

from rapid._tools.bench.network import Network, obstacle

from . import oracle, worker
from .workers import ROOT, Log, Workers

HOSTS = range(5)
PORT = 7400
SEEDS = {"one-seed": 1, "three-seeds": 3, "state": 3}
"""The set-ups, and how many hosts are seeds in each."""
RECOVERY = 90.0
"""Seconds after the last fault within which each item must have one worker again."""
ORDINARY_ENDS = {0, worker.GAVE_UP, -signal.SIGKILL, -signal.SIGTERM}


class Nemesis:
    program = worker.__file__

    def __init__(self, setup, seed, network, workers, source, listed=None):
        self._setup = setup
        self._listed = listed or SEEDS[setup]
        self._random = Random(f"{setup} {seed}")
        self._network = network
        self._hosts = range(len(network.hosts))
        self._workers = workers
        self._source = source
        self._losses = {}

    def list_faults(self):
        faults = [self.kill, self.stop, self.restart, self.restart, self.partition, self.lose_one_way]
        return faults + [self.restart_behind_partition] * 2 + [self.restart_in_turn]

    def run(self, seconds):
        """Alternate bursts of faults with recoveries. Stop at the first recovery that fails."""
        faults = self.list_faults()
        repairs = [self.start, self.resume, self.heal]
        if not self.recover(whole=True):
            return
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            for _ in range(self._random.randint(1, 6)):
                self._random.choice(faults + repairs)()
                pause = self._random.uniform(*self._random.choice([(0, 1), (1, 6), (6, 16)]))
                self._workers.wait(min(pause, deadline - time.monotonic()))
            if not self.recover():
                return

    def kill(self):
        for host in self._some(self._workers.running):
            self._workers.kill(host)

    def stop(self):
        for host in self._some(self._workers.running.keys() - self._workers.stopped):
            self._workers.stop(host)

    def restart(self):
        """Restart some processes at once. The first seed is often among them, since it founds clusters."""
        hosts = set(self._some(self._hosts)) | ({0} if self._random.random() < 0.4 else set())
        running = self._workers.running
        if self._random.random() < 0.5:
            ending = hosts & running.keys() - self._workers.stopped
            for host in ending:
                self._workers.terminate(host)
            self._workers.wait(15, lambda: not ending & running.keys())
        for host in hosts:
            if host in running:
                self._workers.kill(host)
        for host in hosts:
            self._start(host)

    def partition(self):
        self._cut_off(self._random.sample(self._hosts, self._random.randint(1, 2)))

    def restart_behind_partition(self):
        """Hide the first seed while it restarts, for long enough that it may found a second cluster."""
        hidden = [0, *self._random.sample(self._hosts[1:], self._random.randint(0, 2))]
        self._cut_off(hidden)
        for host in hidden:
            if host in self._workers.running:
                self._workers.kill(host)
        for host in hidden:
            self._start(host)
        self._workers.wait(self._random.uniform(2, 15))

    def restart_in_turn(self):
        """Kill all processes one after the other, so that some are evicted, and start them in any order."""
        for host in self._random.sample(self._hosts, len(self._hosts)):
            if host in self._workers.running:
                self._workers.kill(host)
                self._workers.wait(self._random.uniform(0, 4))
        for host in self._random.sample(self._hosts, len(self._hosts)):
            self._start(host)
            self._workers.wait(self._random.uniform(0, 4))

    def _cut_off(self, some):
        pairs = [(a, b) for a in some for b in self._hosts if b not in some]
        self._set_losses(dict.fromkeys([*pairs, *((b, a) for a, b in pairs)], 100))

    def lose_one_way(self):
        host, *others = self._random.sample(self._hosts, self._random.randint(2, len(self._hosts)))
        direction, percent = self._random.choice([1, -1]), self._random.choice([30, 100, 100])
        self._set_losses({(host, other)[::direction]: percent for other in others} | self._losses)

    def start(self):
        for host in self._some(set(self._hosts) - self._workers.running.keys()):
            self._start(host)

    def resume(self):
        for host in self._some(self._workers.stopped):
            self._workers.resume(host)

    def heal(self):
        self._set_losses({})

    def recover(self, whole=False):
        """End all faults, and return whether each item gets one worker again."""
        workers = self._workers
        self.heal()
        for host in sorted(workers.stopped):
            workers.resume(host)
        began = time.monotonic()

        def recovered():
            # as a supervisor does
            for host in set(self._hosts) - workers.running.keys():
                self._start(host)
            # steps from before the repair prove nothing
            return time.monotonic() > began + 3 and workers.at_work() and (workers.agree() or not whole)

        if workers.wait(RECOVERY, recovered):
            workers.record("recovered", seconds=time.monotonic() - began)
            return True
        if self._setup != "state" and not whole and not self._quorum_can_exist():
            workers.record("no quorum")
            for host in list(workers.running):
                workers.kill(host)
            return self.recover(whole=True)
        owners = workers.owners(time.monotonic() - 1)
        workers.record("stuck", owners={item: sorted(who) for item, who in owners.items() if len(who) != 1})
        return False

    def _quorum_can_exist(self):
        """Whether a majority of some process's view is alive, or no process has a view to be stuck in."""
        views = list(filter(None, self._workers.views()))
        alive = {view["me"] for view in views}
        return not views or any(
            2 * len(alive & set(view["members"].values())) > len(view["members"]) for view in views
        )

    def _some(self, hosts):
        count = self._random.choice([1, 1, 1, 2, 2, 3, 4, 5])
        return [host for host in self._random.sample(self._hosts, len(self._hosts)) if host in hosts][:count]

    def _start(self, host):
        addresses = [f"{each.address}:{PORT}" for each in self._network.hosts]
        options = {"listen": addresses[host], "seeds": addresses[: self._listed], "bootstrap_expect": 1}
        if self._setup == "state":
            options["state"] = str(self._workers.folder / f"state-{host}.sqlite")
        self._workers.start(host, options, self._source, self._network.hosts[host].command, self.program)

    def _set_losses(self, losses):
        hosts = self._network.hosts
        self._network.drop(
            *(
                f'iifname "{hosts[a].link}" oifname "{hosts[b].link}" '
                f"{f'numgen random mod 100 < {percent} ' * (percent < 100)}drop"
                for (a, b), percent in losses.items()
            )
        )
        self._losses = losses
        self._workers.record("links", losses=[[*pair, percent] for pair, percent in losses.items()])


def run(setup, seed, seconds, folder, source):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    with Network(len(HOSTS)) as network, Workers(folder) as workers:
        workers.record("setup", name=setup, seed=seed)
        Nemesis(setup, seed, network, workers, source).run(seconds)
        workers.record("end")


def report(folder, find_further_problems=lambda entries: []):
    """Print the verdict on the logs in a folder, and return whether they show no fault."""
    entries = Log(folder).entries()

    def of(*kinds):
        return [entry for entry in entries if entry["kind"] in kinds]

    (setup,) = of("setup")
    problems, excused = oracle.judge(entries, durable=setup["name"] == "state")
    problems += [f"no recovery in {RECOVERY:g} s at {e['t']:.2f}: {e['owners']}" for e in of("stuck")]
    problems += [
        f"{e['process']} crashed with status {e['status']} at {e['t']:.2f}"
        for e in of("exit")
        if e["status"] not in ORDINARY_ENDS
    ]
    problems += find_further_problems(entries)
    if not of("end"):
        problems.append("the run was interrupted")
    terms = [term for terms in oracle.find_terms(entries).values() for term in terms]
    seconds = entries[-1]["t"] - entries[0]["t"]
    busy = sum(term.last - term.first for term in terms if term.item in worker.ITEMS)
    busy /= len(worker.ITEMS) * seconds
    faults = len(of("kill", "terminate", "stop")) + sum(bool(e["losses"]) for e in of("links"))
    recoveries = [entry["seconds"] for entry in of("recovered")]
    print(
        f"{'FAILED' if problems else 'ok'}: {setup['name']}, seed {setup['seed']}, logs in {folder}\n"
        f"  {seconds:.0f} s, {faults} faults, {len(terms)} terms, {busy:.2f} workers per item, "
        f"{len(oracle.cluster_ids(entries))} cluster ids, {len(excused)} excused overlaps\n"
        f"  {len(recoveries)} recoveries, the slowest in {max(recoveries, default=0):.0f} s; "
        f"{len(of('no quorum'))} restarts of all processes for want of a quorum"
    )
    (folder / "problems.txt").write_text("".join(f"{problem}\n" for problem in problems))
    for problem in problems[:10]:
        print(f"  {problem}")
    if problems[10:]:
        print(f"  and {len(problems[10:])} more in problems.txt")
    return not problems


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.real.network.nemesis", description=__doc__)
    add = parser.add_argument
    add("--setups", nargs="+", choices=SEEDS, default=list(SEEDS), help="default: all")
    add("--seconds", type=float, default=600, help="how long the faults last (default: 600)")
    add("--seed", type=int, default=Random().randrange(10**6), help="of the faults (default: a new one)")
    add("--logs", type=Path, default=ROOT / "build" / "nemesis", help="the folder for each run's folder")
    add("--source", type=Path, default=ROOT, help="a folder with another version of the package rapid")
    add("--judge", type=Path, nargs="+", metavar="FOLDER", help="only judge the logs of earlier runs")
    options = parser.parse_args()
    folders = options.judge
    if not folders:
        if not (options.source / "rapid" / "__init__.py").is_file():
            parser.error(f"--source: {options.source} has no package rapid")
        if reason := obstacle():
            parser.error(f"cannot create a network: {reason}")
        stamp = time.strftime("%Y%m%d-%H%M%S")
        runs = {
            setup: options.logs.absolute() / f"{stamp}-{setup}-{options.seed}" for setup in options.setups
        }
        print(f"seed {options.seed}, {options.seconds:g} s, logs in {options.logs}", flush=True)
        with ProcessPoolExecutor(len(runs)) as pool:
            for future in [
                pool.submit(run, setup, options.seed, options.seconds, folder, options.source.absolute())
                for setup, folder in runs.items()
            ]:
                future.result()
        folders = runs.values()
    verdicts = [report(folder) for folder in folders]
    return 0 if all(verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
