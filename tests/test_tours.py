"""The tours in the packages' docstrings name the functions and messages of a real trace, in their order."""

import asyncio
import re
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from rapid import Endpoint, protocol
from rapid._member import runtime
from rapid.protocol import join
from rapid.protocol.messages import Probe, ProbeAck
from rapid.simulation import World
from rapid.testing import VirtualNetwork

CHANGES = {
    "update": lambda world, member: world.update([member], metadata={"zone": "b"}),
    "leave": lambda world, member: world.leave([member]),
    "join": lambda world, member: world.start(world.add_members(1, seeds=[member])),
}


def read_steps(package, heading):
    """Return the functions that each numbered step below a heading names."""
    section = re.split(r"\n.+\n-{4,}\n", package.__doc__.partition(heading)[2].partition("-\n")[2])[0]
    steps = re.findall(r"^\d\. .*(?:\n   .*)*", section, re.MULTILINE)
    assert steps
    return [re.findall(r"``(\w+\.(?!py``)\w+)``", step) for step in steps]


@contextmanager
def trace():
    """Yield the calls in their order, as ``Class.method`` or ``module.function``."""

    def record(frame, event, _):
        if event == "call":
            code = frame.f_code
            name = code.co_qualname
            calls.append(name if "." in name else f"{Path(code.co_filename).stem}.{name}")

    calls, before = [], sys.getprofile()
    sys.setprofile(record)
    try:
        yield calls
    finally:
        sys.setprofile(before)


def list_missing(steps, calls):
    """Return the functions that were not called after those of the step before."""
    missing, start = [], 0
    for step in steps:
        missing += [name for name in step if name not in calls[start:]]
        start = min((calls.index(name, start) for name in step if name not in missing), default=start)
    return missing


@pytest.fixture
def world():
    world = World(1)
    world.add_members(5)
    world.start()
    world.expect_agreement(60.0)
    world.run(3.0)
    return world


def test_a_silent_member_takes_the_path_of_a_missed_probe(world):
    with trace() as calls:
        world.isolate(world.newest.voters[-1])
        assert world.run_until(lambda: world.newest.size == 4, 10.0)
    subjects, *steps = read_steps(protocol, "From a missed probe")  # a view's subjects are chosen once
    assert list_missing([subjects], calls) == []
    assert list_missing(steps, calls) == ["Instance.coordinate"]  # the fast round has decided
    assert "Branch.pass_on" not in calls


@pytest.mark.parametrize("change", CHANGES)
def test_a_planned_change_takes_the_tree(world, change):
    with trace() as calls:
        CHANGES[change](world, world.newest.voters[-1])
        world.run(0.3)
    assert list_missing(read_steps(protocol, "From a planned change"), calls) == []
    assert "Gossip.flood" not in calls


def test_a_join_sends_the_listed_messages(world):
    sent, joiner = [], Endpoint("joiner", 7400)
    world.watch(lambda _, message: isinstance(message, Probe | ProbeAck) or sent.append(message))
    first = world.newest.observers_of_joiner(joiner)[0]
    world.start(world.add(joiner, seeds=[next(voter for voter in world.newest.voters if voter != first)]))
    world.run(0.3)
    kinds = list(dict.fromkeys(type(message).__name__ for message in sent))
    listed = re.findall(r"^\d\. ``(\w+)``:", join.__doc__, re.MULTILINE)
    # two members send the last two
    assert (kinds[:-2], set(kinds[-2:])) == (listed[:-2], set(listed[-2:]))


def test_a_view_reaches_a_callback_by_the_listed_calls():
    async def main(network):
        member, _ = await network.start(2)
        changed = asyncio.Event()
        member.watch(updated=lambda *_: changed.set())
        await asyncio.sleep(1)
        with trace() as calls:
            await member.update(metadata={"zone": "b"})
            await changed.wait()
        return calls

    *steps, take, work, call = read_steps(runtime, "From a decided view")
    steps += [take + work, call]  # one calls the other
    assert list_missing(steps, VirtualNetwork().run(main)) == ["cluster.view"]
