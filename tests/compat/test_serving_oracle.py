"""The oracle for locks, messages and WebSockets in a rolling upgrade finds each broken promise."""

import pytest

from . import serving_oracle

FAULTLESS = {
    "a bound": {"pid": 1},
    "b bound": {"pid": 2},
    "a acquired": {"item": "x", "token": "01"},
    "b refused": {"item": "x"},
    "a released": {"item": "x"},
    "b acquired": {"item": "x", "token": "02"},
    "b listening": {},
    **{f"a published {number}": {"number": number} for number in range(3)},
    **{f"b heard {number}": {"sender": 1, "number": number} for number in range(3)},
    "a deaf": {},
    "b gathered": {"listener": 1, "is_intact": True},
    "b echoed": {"room": 0, "owner": 1, "shard": 4, "is_intact": True},
    "b closed": {"room": 0, "owner": 1, "code": 1012},
    "b echoed again": {"room": 0, "owner": 2, "shard": 4, "is_intact": True},
}
"""The fields of each entry, by its process and its kind."""


def log(changes):
    """Return the faultless log with changed fields, without the entries given as None, and with new ones."""
    entries = []
    for at, (name, fields) in enumerate((FAULTLESS | changes).items()):
        if fields is not None:
            process, kind, *_ = name.split()
            entries.append({"t": at, "process": process, "kind": kind} | FAULTLESS.get(name, {}) | fields)
    return entries


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"a released": None}, "b got the lock x beside a"),
        ({"b acquired": {"token": "01"}}, "b got the lock x with a token that did not grow"),
        ({"b lock": {"kind": "lock failed", "item": "x", "text": "lost"}}, "the lock x failed at b: lost"),
        ({"b heard 1": None}, "b heard message 2 of a after message 0"),
        ({"b heard again": {"sender": 1, "number": 2}}, "b heard message 2 of a after message 2"),
        ({"b heard 0": None}, "b did not hear message 0 of a, the first since it listens"),
        ({"b heard 2": None}, "b did not hear message 2 of a, its last"),
        ({"b missed": {}}, "b was told of a gap although no member had failed"),
        (
            {"- outage": {}, "- settled": {}, "b missed": {}},
            "b was told of a gap although no member had failed",
        ),
        ({"b gathered": {"is_intact": False}}, "b got a wrong response to a call"),
        ({"b echoed": {"is_intact": False}}, "room 0 returned another message to b"),
        ({"b echoed again": {"shard": 5}}, "room 0 has the shards [4, 5]"),
        ({"b closed": {"code": 1011}}, "room 0 was closed with 1011 at b"),
    ],
)
def test_a_broken_promise_is_found(changes, problem):
    assert serving_oracle.find_problems(log({})) == []
    assert serving_oracle.find_problems(log(changes)) == [problem]


@pytest.mark.parametrize("number", range(3))
def test_a_message_may_be_lost_in_an_outage_if_the_listener_is_told(number):
    changes = {"b refused": {"kind": "outage"}, f"b heard {number}": {"kind": "missed"}}
    assert serving_oracle.find_problems(log(changes)) == []


def test_only_the_member_that_returns_from_an_outage_may_lose_a_lock():
    lost = {f"{process} lock": {"kind": "lock failed", "item": "y", "text": "lost"} for process in "bc"}
    problems = serving_oracle.find_problems(log({"- outage": {}, "c start": {}} | lost))
    assert problems == ["the lock y failed at b: lost"]


def test_an_upgrade_in_which_the_versions_met_in_one_direction_only_is_found():
    untried = serving_oracle.find_untried(log({}), {"a": "old", "b": "new"})
    assert sum(line.endswith("from new to old") for line in untried) == 6
    assert not any(line.endswith("from old to new") for line in untried)
