"""The faults that a training job must survive, with the seconds in which it must continue."""

from collections.abc import Callable
from math import inf
from typing import NamedTuple

from benchmarks.torchrun.job import Job
from rapid._base.system.unix import signal
from rapid._tools.bench.network import between


class Scenario(NamedTuple):
    """``strike`` injects the fault, given the nodes by rank, and returns the nodes that must train on."""

    title: str
    nodes: int
    nnodes: str
    strike: Callable[[Job, list[int]], list[int]]
    target: float = inf


def kill_first(job: Job, ranks: list[int]) -> list[int]:
    job.signal(0, signal.SIGKILL)
    return [node for node in ranks if node != 0]


def freeze(job: Job, ranks: list[int]) -> list[int]:
    job.signal(2, signal.SIGSTOP)
    return [node for node in ranks if node != 2]


def kill_two(job: Job, ranks: list[int]) -> list[int]:
    for node in (3, 4):
        job.signal(node, signal.SIGKILL)
    return [node for node in ranks if node < 3]


def add(job: Job, ranks: list[int]) -> list[int]:
    job.start(2)
    return [*ranks, 2]


def partition(job: Job, ranks: list[int]) -> list[int]:
    job.network.drop(*between(job.network.hosts[:1], job.network.hosts[1:]))
    return [node for node in ranks if node != 0]


def add_spare(job: Job, ranks: list[int]) -> list[int]:
    job.start(2)
    return ranks


SCENARIOS = {
    "kill": Scenario("the first of three nodes is killed", 3, "2:3", kill_first, 10),
    "freeze": Scenario("the third node freezes", 3, "2:3", freeze, 15),
    "kill-two": Scenario("two of five are killed", 5, "2:5", kill_two, 10),
    "add": Scenario("a third node starts", 2, "2:3", add),
    "partition": Scenario("the first node is cut off", 3, "1:3", partition, 15),
    "end": Scenario("a normal end beside a spare", 2, "2:2", add_spare),
}
