"""Whole clusters start although their first seeds are faulty, with short and with long lists."""

from collections import Counter

import pytest

from rapid.protocol.join.join_attempt import JoinAttempt
from rapid.protocol.messages import JoinReply, JoinRequest
from rapid.simulation import Link, Uniform, World
from rapid.simulation.world import ANY

SHORT, LONG = 5, 24


class Start:
    """Processes that all list each other, in the order of their addresses. None has started."""

    def __init__(self, size, expected=1, *, first=None, special=1, seed=0, **options):
        """``first`` replaces options of the first ``special`` processes."""
        self.world = world = World(seed, **options)
        listed = [f"h{number:02}:7400" for number in range(size)]
        usual = {"seeds": listed, "expected": expected, "cluster_name": "shop"}
        self.all = [
            world.add(address, **usual | (first or {} if number < special else {}))
            for number, address in enumerate(listed)
        ]
        self.first, *self.rest = self.all
        self.requests = Counter()
        world.watch(self._count)

    def _count(self, sender, message):
        self.requests[sender] += isinstance(message, JoinRequest)

    def expect_cluster(self, members, within):
        """Run until these processes are members of one cluster, and return its id."""

        def is_formed():
            views = [self.world.view_of(one) for one in members]
            return None not in views and all(one in view for view in views for one in members)

        assert self.world.run_until(is_formed, within), self.world.summary()
        [cluster_id] = {self.world.view_of(one).cluster_id for one in members}
        return cluster_id

    def find_broadcasters(self):
        """Return the processes that have sent enough requests to ask most of the others."""
        return [one for one, count in self.requests.items() if count > 0.75 * len(self.all)]

    def list_cluster_ids(self):
        """Return the ids of all clusters that have ever existed."""
        processes = (one for address in self.all for one in self.world.processes_of(address))
        return {view.configuration.cluster_id for one in processes for view in one.views}


def is_silent(start):
    start.world.isolate(start.first)


def refuses(start):
    """No process runs at its address."""


def hangs_after_answering(start):
    def hang(sender, message):
        if sender == start.first and isinstance(message, JoinReply):
            start.world.after(0.0, lambda: start.world.pause(sender, 100.0))

    start.world.watch(hang)
    start.world.start(start.first)


def cannot_send(start):
    start.world.black_hole(start.first, ANY, both=False)
    start.world.start(start.first)


def cannot_receive(start):
    start.world.black_hole(ANY, start.first, both=False)
    start.world.start(start.first)


def cannot_connect(start):
    start.world.link(start.first, ANY, Link(connects=False))
    start.world.start(start.first)


@pytest.mark.parametrize("size", [SHORT, LONG])
@pytest.mark.parametrize(
    "fault", [is_silent, refuses, hangs_after_answering, cannot_send, cannot_receive, cannot_connect]
)
def test_the_others_elect_a_founder_while_the_first_seed_is_faulty(fault, size):
    start = Start(size, 3)
    fault(start)
    start.world.start(start.rest)
    start.expect_cluster(start.rest, 12)
    assert size == SHORT or len(start.find_broadcasters()) <= 3


@pytest.mark.parametrize("size", [SHORT, LONG])
@pytest.mark.parametrize(
    "first",
    [{"votes": False}, {"votes": False, "expected": 1}, {"cluster_name": "blog"}, {"seeds": ["far:7400"]}],
    ids=["non-voter", "worker without bootstrap_expect", "other name", "other list"],
)
def test_the_others_elect_a_founder_if_the_first_seed_cannot_be_theirs(first, size):
    start = Start(size, 3, first=first)
    start.world.start()
    start.expect_cluster(start.rest if "votes" not in first else start.all, 12)
    assert size == SHORT or len(start.find_broadcasters()) <= 3


@pytest.mark.parametrize("size", [7, LONG])
@pytest.mark.parametrize(
    ("fault", "first", "seconds"),
    [
        (refuses, None, 0.9),
        (is_silent, None, 2.0),
        (None, {"votes": False}, 0.5),
        (None, {"cluster_name": "blog"}, 0.7),
    ],
    ids=["down", "silent", "non-voter", "other name"],
)
def test_the_second_seed_of_a_long_list_soon_takes_over_from_a_bad_first_one(fault, first, seconds, size):
    start = Start(size, 3, first=first)
    if fault is not None:
        fault(start)
    start.world.start(start.all if fault is None else start.rest)
    start.expect_cluster(start.rest, seconds)


@pytest.mark.parametrize("latency", [0.001, 0.03, 0.2])
def test_a_first_seed_that_starts_while_the_second_takes_over_splits_no_votes(latency):
    for step in range(12):
        start = Start(8, 3, trace_limit=0)
        start.world.link(start.first, ANY, Link(latency=Uniform(latency, latency)))
        start.world.start(start.rest)
        start.world.run(0.03 * step)
        start.world.start(start.first)
        start.expect_cluster(start.all, 2.5)
        assert len(start.list_cluster_ids()) == 1


@pytest.mark.parametrize("size", [LONG, pytest.param(250, marks=pytest.mark.verify)])
@pytest.mark.parametrize("silent", [False, True], ids=["refusing", "silent"])
def test_a_long_list_passes_over_an_outdated_first_seed_before_the_join_timeout(size, silent):
    gone = [f"x{number}:7400" for number in range(size)]
    start = Start(size, 3, first={"seeds": ["h00:7400", *gone]}, trace_limit=0)
    for address in gone:
        start.world.add(address)
    if silent:
        start.world.isolate(gone)
    start.world.start(start.all)
    start.expect_cluster(start.rest, start.world.settings.join_timeout)
    assert len(start.list_cluster_ids()) == 1


@pytest.mark.parametrize("size", [SHORT, LONG])
@pytest.mark.parametrize("expected", [1, 3])
def test_all_join_a_first_seed_whose_own_list_is_empty(expected, size):
    start = Start(size, expected, first={"seeds": [], "expected": 1})
    start.world.start()
    start.expect_cluster(start.all, 3)
    assert len(start.list_cluster_ids()) == 1


@pytest.mark.parametrize("silent", [False, True], ids=["refusing", "silent"])
@pytest.mark.parametrize("dead", [3, 8])
def test_few_processes_ask_everybody_when_several_first_seeds_are_dead(dead, silent):
    start = Start(32, 3)
    if silent:
        start.world.isolate(start.all[:dead])
    start.world.start(living := start.all[dead:])
    start.expect_cluster(living, 12)
    assert 1 <= len(start.find_broadcasters()) <= 3


@pytest.mark.parametrize("size", [SHORT, LONG])
def test_listed_workers_vote_although_they_expect_nobody(size):
    start = Start(size, 2, first={"votes": False, "expected": 1}, special=size - 2)
    start.world.start()
    start.expect_cluster(start.all, 12)


def test_an_election_succeeds_beside_many_silent_hosts():
    start = Start(40, 21)
    start.world.isolate(silent := start.all[1:33:2])
    start.world.start(living := [one for one in start.all if one not in silent])
    start.expect_cluster(living, 12)


def test_an_election_that_expects_everybody_succeeds_on_slow_links():
    start = Start(40, 40, latency=Uniform(0.04, 0.05))
    start.world.start()
    start.expect_cluster(start.all, 12)


def scale_up(size, expected, old):
    """Start the last processes, and later the others. Return the ids of all clusters besides the old one."""
    start = Start(size, expected)
    world, running = start.world, start.all[-old:]
    world.set_seeds(running, running)
    world.start(running)
    cluster_id = start.expect_cluster(running, 12)
    world.run(10)
    world.link(running, ANY, Link(latency=Uniform(0.1, 0.2)))  # members are busier than joiners
    world.start()  # the old members have not looked the new ones up yet
    start.expect_cluster(start.all, 30)
    return start.list_cluster_ids() - {cluster_id}


@pytest.mark.parametrize(("size", "expected"), [(SHORT, 1), (LONG, 1), (LONG, 3)])
def test_a_scale_up_at_lower_addresses_founds_no_second_cluster(size, expected):
    assert not scale_up(size, expected, old=3)


def test_a_scale_up_founds_a_second_cluster_if_votes_count_before_the_round_is_over(monkeypatch):
    always = property(lambda self: True, lambda self, value: None)
    monkeypatch.setattr(JoinAttempt, "_has_asked_all", always, raising=False)
    assert scale_up(LONG, 3, old=3)
