"""Runs one case in the simulator, with exclusive work on each host and an operator who reads the messages."""

import re
import zlib
from random import Random

from rapid._member.runtime.event_log import LEFT_BEHIND_REMEDY
from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import Installed, OtherClusterFound
from rapid.simulation import World
from rapid.simulation.random_worlds.exclusive_work import NAMES, ExclusiveWork

STAGGER = 0.7
"""Seconds between two starts. The first seed founds a cluster sooner."""
HEALS_WITHIN = 20.0
JOIN_TIMEOUT = 28.0
READS_AFTER = 7.0
"""Seconds after which the operator reads the messages, if the manual promises no recovery."""


class TwoOwners(AssertionError):
    pass


class Work(ExclusiveWork):
    """Accepts no excuse for two owners, not even a partition."""

    def _on_begin(self, beginner, view, item):
        if others := [one for one, _ in self.workers().get(item, []) if one is not beginner.process]:
            raise TwoOwners(f"{beginner.process} begins {item[1]} beside {others[0]}")


class Run:
    """One case."""

    def __init__(self, case):
        self.case = case
        seed = zlib.crc32(repr(case).encode())
        self.world = World(seed, trace_limit=0)
        self.hosts = [Endpoint(f"10.0.0.{number + 1}", 7400) for number in range(case.size)]
        for number, host in enumerate(self.hosts):
            seeds = self._select(case.style.seeds(number, case.size))
            self.world.add(host, seeds=seeds, expected=case.style.expected)
        self._rng = Random(seed)
        self.work = Work(self.world, self._rng, share=1.0)
        self._absent = None if case.absent is None else self.hosts[case.absent]
        self._running = self._select(case.present)
        self._is_cut = False

    def finish(self):
        """Run the case until one cluster does all work; return the remedy that it took, or None."""
        case, world = self.case, self.world
        self._restart() if case.restarted else self._start()
        if case.cuts_founder:
            world.subscribe(self._cut_founder)
            world.run(HEALS_WITHIN)
            return None
        remedy = None
        if not self._await_cluster(HEALS_WITHIN if case.must_heal else READS_AFTER):
            assert not case.must_heal, f"no cluster: {self.read_messages()}"
            remedy = self._follow_remedy()
            assert self._await_cluster(2 * HEALS_WITHIN), f"{remedy!r} has failed: {self.read_messages()}"
        assert world.run_until(self._works, HEALS_WITHIN), "the cluster does not work"
        return remedy

    def read_messages(self):
        nodes = (self.world.processes_of(host)[-1].node for host in self._running)
        found = [str(node.founding_problem or node.join_problem or "") for node in nodes]
        return found + [LEFT_BEHIND_REMEDY] * bool(self._find_stranded())

    def _find_stranded(self):
        """Return the hosts whose log says that they have no quorum, and have found another cluster."""
        return [
            process.host.endpoint
            for process in (self.world.processes_of(host)[-1] for host in self._running)
            if process.quorum_lost
            and any(isinstance(event, OtherClusterFound) and not event.merging for _, event in process.events)
        ]

    def _select(self, numbers):
        return [self.hosts[number] for number in numbers]

    def _start(self):
        if self.case.absence == "silent":
            self.world.isolate(self._absent)
        for host in self._select(self.case.order):
            self.world.start(host)
            self.world.run(STAGGER)

    def _restart(self):
        case, world = self.case, self.world
        world.start()
        world.expect_agreement(HEALS_WITHIN)
        if case.absence == "cut off" or case.cuts_founder:  # the old cluster's work may overlap
            assert world.run_until(lambda: self.work.neglected() is None, HEALS_WITHIN)
        if case.absence == "cut off":
            world.isolate(self._absent)
        elif case.absence:
            world.crash(self._absent, silent=case.absence == "silent")
        if case.removed:
            assert self._await_cluster(HEALS_WITHIN)
        restarted = self._select(case.restarted)
        world.crash(restarted)
        for host in self._rng.sample(restarted, len(restarted)):
            world.start(host)

    def _cut_founder(self, host, event):
        if isinstance(event, Installed) and event.configuration.version == 1 and not self._is_cut:
            self._is_cut = True
            self.world.isolate(host)

    def _await_cluster(self, seconds):
        def is_whole():
            views = [self.world.processes_of(host)[-1].membership for host in self._running]
            return (
                None not in views
                and all(view.digest == views[0].digest for view in views)
                and (set(views[0].endpoints) == set(self._running) and self.world.has_quorum(views[0]))
            )

        return self.world.run_until(is_whole, seconds)

    def _works(self):
        workers = [found[0][0].host.endpoint for found in self.work.workers().values()]
        return len(workers) == len(NAMES) and set(workers) <= set(self._running)

    def _follow_remedy(self):
        """Wait for a remedy as long as a joiner waits, and follow one of those in the messages."""
        has_remedy = self.world.run_until(self._find_remedies, JOIN_TIMEOUT - READS_AFTER)
        assert has_remedy, f"no remedy: {self.read_messages()}"
        found, act = self._rng.choice(self._find_remedies())
        act(found)
        return found[0]

    def _find_remedies(self):
        text, absent = " | ".join(self.read_messages()), re.escape(str(self._absent))
        remedies = {
            rf"start ({absent}|more processes|its missing voters)|{absent}, [^|]*start it, or": self._repair,
            rf"{absent}, [^|]*start it, with its own address first in its seeds": self._start_as_first,
            r"restart this member": self._restart_stranded,
            r"give all processes the same seeds, their own addresses included": self._list_all,
            r"or bootstrap_expect=(\d+)": lambda found: self._reconfigure(expected=int(found[1])),
            r"list that member as a seed": self._list_all,
        }
        if self.case.absence != "cut off":  # these need an operator who knows that the host is down
            remedies |= {
                rf"first seed, {absent}, .*restart all processes without it in their seeds": self._list_all,
                r"only (\d+) take part.*lower bootstrap_expect": lambda it: self._reconfigure(int(it[1])),
                r"force a new cluster": self._force,
            }
        return [(found, act) for pattern, act in remedies.items() if (found := re.search(pattern, text))]

    def _repair(self, _):
        self.world.heal()
        if self.case.absence != "cut off":
            self.world.start(self._absent)
        self._running = self.hosts

    def _start_as_first(self, _):
        if self.case.absence != "cut off":
            self.world.set_seeds(self._absent, [self._absent, *self._running])
        self._repair(None)

    def _restart_stranded(self, _):
        self.world.crash(stranded := self._find_stranded())
        self.world.start(stranded)

    def _list_all(self, _):
        self._reconfigure(self.case.style.expected, self._running)

    def _force(self, _):
        self.world.force_new_cluster(next(one for one in self._running if self.world.view_of(one)))

    def _reconfigure(self, expected, seeds=None):
        self.world.crash([host for host in self._running if self.world.processes_of(host)[-1].alive])
        for host in self.world.hosts:
            host.options["bootstrap_expect"] = expected
        if seeds is not None:
            self.world.set_seeds(self._running, seeds)
        self.world.start(self._running)


def judge(case):
    """Run a case, and name its outcome. Two owners pass only in a partition of hosts that do not elect."""
    try:
        remedy = Run(case).finish()
    except TwoOwners:
        if not case.cuts_founder or case.style.expected > 1:
            raise
        return "two owners, without bootstrap_expect"
    return "one owner" if case.cuts_founder else "one cluster" if remedy is None else "a remedy that works"
