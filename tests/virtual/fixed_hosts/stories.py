"""Enumerates stories of unlike hosts, with a partition after each step."""

import zlib
from math import inf
from random import Random
from typing import NamedTuple

from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import Installed
from rapid.simulation import World
from rapid.simulation.random_worlds.exclusive_work import NAMES
from tests.virtual.fixed_hosts.cases import subsets
from tests.virtual.fixed_hosts.run import STAGGER, TwoOwners, Work

PARTITION, PAUSE, HEALS_WITHIN = 24.5, 8.0, 40.0
ELECTION = 0.01
"""A founder cannot know of a seed that has started this recently, because its port was closed when asked."""
WORKS, FORCED, COMPLETED = "works", "works when forced, as it says", "works once all hosts run"
STUCK, MUTE, TWO_OWNERS = "stuck", "holds back work without a reason", "two owners"


class NoCluster(Exception):
    """The hosts form no cluster even without a fault."""


class Host(NamedTuple):
    seeds: tuple[int, ...] = (0, 1, 2)
    expected: int = 2
    votes: bool = True


OMITTING = [Host((1, 2)), Host((0, 2)), Host((0, 1))]
LAYOUTS = {
    "seeds": [Host()] * 3,
    "worker": [*[Host()] * 3, Host(votes=False)],
    "voting workers": [*[Host()] * 3, Host(), Host((0,), 1)],
    "omitting": OMITTING,
    "first omits": [OMITTING[0], Host(), Host()],
    "last two omit": [Host(), *OMITTING[1:]],
    "seedless": [Host((), 1), *OMITTING[1:], Host((0,), 1)],
    "no election": [*[Host(expected=1)] * 3, Host(expected=1, votes=False)],
}


class Story(NamedTuple):
    """Each step names a method of ``Telling``, and its hosts."""

    layout: str
    steps: tuple[tuple, ...]


def plots(size):
    hosts = tuple(range(size))
    for order in (hosts, hosts[::-1]):
        yield tuple(("start", host) for host in order)
    for some in subsets(hosts):
        # restarts that end the cluster; of five hosts, those of three suffice
        if len(some) == (size + 1) // 2 or len(some) == size:
            begin = ("form",), ("restart", *some), ("await_founder",)
            yield *begin, ("linger",)
            yield *begin, ("crash", *some[-2:])
            yield *begin, ("pause", 0)


def stories(layout):
    """Return each plot without a partition, and with each partition before and after each step."""
    size, found = len(LAYOUTS[layout]), {}
    for plot in plots(size):
        found[plot] = None
        for at in range(plot[0] == ("form",), len(plot) + 1):
            for side in subsets(range(1, size)):
                if size < 5 or (3 in side) == (4 in side):  # two workers stay together
                    found[*plot[:at], ("cut", *side), *plot[at:]] = None
    return [Story(layout, steps) for steps in found]


class Telling:
    """One story. A supervisor restarts the processes whose join has failed."""

    def __init__(self, story):
        seed = zlib.crc32(repr(story).encode())
        self.story, self.world = story, World(seed, trace_limit=0)
        layout = LAYOUTS[story.layout]
        self.hosts = [Endpoint(f"10.0.0.{number + 1}", 7400) for number in range(len(layout))]
        for address, (seeds, expected, votes) in zip(self.hosts, layout, strict=True):
            listed = [self.hosts[seed] for seed in seeds]
            self.world.add(address, seeds=listed, expected=expected, votes=votes, cluster_name="shop")
        self.work = Work(self.world, Random(seed), share=1.0)
        self._down, self._has_founded, self.has_founded_beside_seedless = (), False, False
        self._started_at = {}
        self.world.subscribe(self._on_event)

    @property
    def starts_first_seed_hidden(self):
        """Whether the others could found while its port was closed, and it then starts behind a partition."""
        *before, last = self.story.steps
        return last == ("start", 0) and any(step[0] == "cut" for step in before[2:])

    def start(self, host):
        self._started_at[host] = self.world.now
        self.world.start(host)
        self.world.run(STAGGER)

    def form(self):
        self.world.start()
        if not self.world.run_until(self._works, PARTITION):
            raise NoCluster

    def restart(self, *hosts):
        self._has_founded = False
        self.world.crash(hosts)
        self.world.start(hosts)

    def await_founder(self):
        self.world.run_until(lambda: self._has_founded, 6.0)

    def linger(self):
        self.world.run(1.0)

    def crash(self, *hosts):
        self._down = hosts
        self.world.crash(hosts)

    def pause(self, host):
        self.world.pause(host, PAUSE)

    def cut(self, *side):
        self.world.partition([side, [host for host in self.hosts if host not in side]])

    def tell(self):
        for name, *numbers in self.story.steps:
            getattr(self, name)(*(self.hosts[number] for number in numbers))
        self.world.run(PARTITION)

    def finish(self):
        """Tell the story, end its partition, and return the outcome."""
        try:
            self.tell()
            self.world.heal()
            return self._recover()
        except NoCluster:
            return STUCK
        except TwoOwners:
            return TWO_OWNERS

    def _recover(self):
        if self._await_work():
            return WORKS
        for process in self.world.live:
            if process.membership is not None and self.world.has_quorum(process.membership):
                if "force_new_cluster()" not in str(
                    process.node.work_obstacle(process.clock(self.world.now)) or ""
                ):
                    return MUTE
                self.world.force_new_cluster(process.host.endpoint)
                return FORCED if self._await_work() else STUCK
        self._down = ()
        return COMPLETED if self._await_work() else STUCK

    def _await_work(self):
        for _ in range(int(HEALS_WITHIN)):
            running = [process.host.endpoint for process in self.world.live]
            if self._works() and len(running) + len(self._down) == len(self.hosts):
                return True
            for host in self.hosts:
                if host not in (*running, *self._down):
                    self.world.start(host)
            self.world.run(1.0)
        return False

    def _works(self):
        views = {process.membership and process.membership.digest for process in self.world.live}
        return len(views) == 1 and len(self.work.workers()) == len(NAMES)

    def _on_event(self, host, event):
        if isinstance(event, Installed) and event.configuration.version == 1:
            self._has_founded = True
            others = (process.host for process in self.world.live if process.host.endpoint != host)
            self.has_founded_beside_seedless |= any(
                not other.seeds and self._started_at.get(other.endpoint, -inf) < self.world.now - ELECTION
                for other in others
            )


def judge(story):
    """Return the outcome of a story, and fail if it breaks a promise."""
    outcome = (telling := Telling(story)).finish()
    assert outcome not in (MUTE, STUCK), outcome
    if outcome == TWO_OWNERS:
        assert LAYOUTS[story.layout][0].expected == 1, "two owners despite bootstrap_expect"
        if telling.starts_first_seed_hidden:
            return "two owners, as the first seed starts behind a partition"
    assert telling.starts_first_seed_hidden or not telling.has_founded_beside_seedless, "a second founder"
    return outcome
