"""The nemesis's oracle finds each broken promise and excuses no more than the promise does."""

import pytest

from .oracle import find_overlaps, judge

A, B = "a" * 32, "b" * 32
CUT = [[0, 1, 100], [0, 2, 100]]


def entry(t, kind, process=None, **fields):
    return {"t": t, "kind": kind, "process": process, **fields}


def view(t, process, cluster, *members, version=1):
    named = {member: member for member in members}
    return entry(t, "view", process, cluster=cluster, version=version, members=named, me=process)


def steps(process, cluster, *times, version=1, item="x"):
    token = f"{cluster}:{version}"
    return [entry(t, "step", process, item=item, term=(item, version), token=token) for t in times]


def log(*more):
    """Two members of cluster A, and the process "seed", which has no view yet."""
    start = [entry(0, "start", name, host=host) for host, name in enumerate(["seed", "p", "q"])]
    views = [view(1, name, A, "p", "q") for name in "pq"]
    return sorted([*start, *views, *more], key=lambda each: each["t"])


def two_clusters(*faults, until=25):
    """The seed founds B at 10 and works from 15, while p works in A."""
    return log(*faults, view(10, "seed", B, "seed"), *steps("p", A, 2, 99), *steps("seed", B, 15, until))


def links(t, losses):
    return entry(t, "links", losses=losses)


THIRD = entry(0, "start", "r", host=3), view(2, "r", A, "p", "q", "r", version=2)


def test_work_in_turn_or_on_other_items_is_no_overlap():
    entries = log(*steps("p", A, 2, 3), *steps("q", A, 4, 5, version=2), *steps("p", A, 2, 5, item="y"))
    assert judge(entries, durable=True) == ([], [])


def test_a_partition_excuses_no_overlap_within_one_cluster():
    entries = log(links(1, [[1, 2, 100]]), *steps("p", A, 2, 5), *steps("q", A, 4, 6, version=2))
    (violation,), _ = judge(entries, durable=False)
    assert "x ran on p (token aaaaaa:1) and q (token aaaaaa:2) for 1.00 s" in violation


@pytest.mark.parametrize(("late", "overlaps"), [((9,), 0), ((9, 9.1), 1)])
def test_only_the_step_that_a_stop_interrupted_is_excused(late, overlaps):
    stop = entry(3, "stop", "p"), entry(8, "resume", "p")
    entries = log(*stop, *steps("p", A, 2, *late), *steps("q", A, 6, 12, version=2))
    assert len(find_overlaps(entries)) == overlaps


@pytest.mark.parametrize(
    ("faults", "until", "is_excused"),
    [
        pytest.param([], 25, False, id="no fault"),
        pytest.param([links(5, CUT)], 90, True, id="a lasting partition"),
        pytest.param([links(5, CUT[:1])], 25, False, id="one member can be reached"),
        pytest.param([links(5, CUT[:1]), entry(5, "kill", "q")], 25, True, id="and is dead"),
        pytest.param([links(5, CUT[:1]), entry(5, "stop", "q")], 25, False, id="and is stopped"),
        pytest.param([entry(5, "stop", "p"), entry(5, "stop", "q")], 25, False, id="all members are stopped"),
        pytest.param([links(5, CUT), entry(5, "stop", "q")], 25, True, id="a partition, and one is stopped"),
        pytest.param(
            [*THIRD, links(5, [CUT[0], [0, 3, 100]]), entry(5, "stop", "q")],
            25,
            True,
            id="a majority is cut off, and the rest is stopped",
        ),
        pytest.param([links(5, CUT[:1]), view(6, "p", A, "p", version=2)], 25, True, id="and was removed"),
        pytest.param([links(5, [[0, 1, 30], [0, 2, 30]])], 25, False, id="some packets are lost"),
        pytest.param([links(5, CUT), links(20, [])], 29.9, True, id="ends within 10 s of the repair"),
        pytest.param([links(5, CUT), links(20, [])], 30.1, False, id="ends later"),
        pytest.param([links(5, CUT), links(20, []), links(25, CUT)], 90, True, id="cut again while healing"),
        pytest.param([links(5, CUT), links(20, []), links(35, CUT)], 90, False, id="cut again too late"),
        pytest.param([links(2, CUT), links(4, [])], 25, False, id="a partition long before"),
        pytest.param([links(16, CUT)], 25, False, id="a partition after the overlap began"),
        pytest.param([entry(11, "stop", "seed")], 25, False, id="only the founder is stopped"),
    ],
)
def test_two_clusters_may_overlap_only_while_the_founder_is_hidden(faults, until, is_excused):
    violations, excused = judge(two_clusters(*faults, until=until), durable=False)
    assert (len(violations), len(excused)) == (not is_excused, is_excused)


def test_with_state_a_partition_excuses_neither_an_overlap_nor_a_second_cluster():
    violations, excused = judge(two_clusters(links(5, CUT)), durable=True)
    assert [each.split(":")[0] for each in violations] == ["overlap", "2 cluster ids"]
    assert not excused


@pytest.mark.parametrize(("version", "violations"), [(4, 1), (5, 1), (6, 0)])
def test_with_state_the_token_of_the_next_owner_must_be_greater(version, violations):
    entries = log(*steps("p", A, 2, 3, version=5), *steps("q", A, 4, 5, version=version))
    assert len(judge(entries, durable=True)[0]) == violations
