"""Whatever a slow disk causes, the log and ``rapid status`` name the disk."""

import asyncio

import pytest

from rapid.testing import virtual
from tests.virtual.diagnosis.operator import Operator
from tests.virtual.diagnosis.service import Service
from tests.virtual.diagnosis.slow_disk import count_harm, run_shards_and_schedule, slow_disks

LAPSE = "exclusive work is interrupted until its lease is renewed"
SLOW = "the disk of the state file is slow"


async def suffer(network, size, slow, write, *, crashes=False):
    """Let the first members write slowly for a while, and return the service and the findings afterwards."""
    with slow_disks() as seconds:
        service = await Service(network, size, durable=True).start(run_shards_and_schedule)
        await asyncio.sleep(12)
        seconds.update(dict.fromkeys(service.addresses[:slow], write))
        if crashes:
            await network.crash(service.addresses[-1])
        await asyncio.sleep(40)
        seconds.clear()
        await asyncio.sleep(write + 15)
    return service, (await Operator(network).examine(service.addresses[0]))[1]


def list_reasons(network, event):
    return [one.fields["reason"] for one in network.events if one.event == event]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "slow", "write", "crashes", "harm"),
    [
        (3, 3, 0.8, False, LAPSE),
        (3, 2, 0.8, False, LAPSE),
        (5, 3, 1.2, True, LAPSE),
        (5, 1, 3.0, False, "evicted"),
        (3, 3, 8.0, False, "quorum lost"),
    ],
    ids=["all", "a majority", "beside a crash", "eviction", "lost quorum"],
)
@virtual
async def test_the_disk_is_named(network, size, slow, write, crashes, harm):
    service, findings = await suffer(network, size, slow, write, crashes=crashes)
    assert list_reasons(network, harm)
    for reason in (
        reason for event in (LAPSE, "evicted", "quorum lost") for reason in list_reasons(network, event)
    ):
        assert "state file" in reason
    assert [one.fields["seconds"] for one in network.events if one.event == SLOW][:slow] == [write] * slow
    named = [one.suspects[0] for one in findings if one.code == "slow_disk"]
    assert named == service.addresses[:slow]
    assert {one.code for one in findings} <= {"slow_disk", "failed", "flapping", "seat"}
    assert not [one for one in findings if "packet loss" in one.remedy]
    for address, member in service.members.items():
        assert bool(member.stats.get("slow_state_writes")) is (address in named)


@virtual
async def test_an_earlier_slow_write_is_not_blamed_for_a_partition(network):
    with slow_disks() as seconds:
        service = await Service(network, 3, durable=True).start(run_shards_and_schedule)
        seconds[victim := service.addresses[0]] = 0.6
        await network.until(lambda: service.members[victim].stats.get("slow_state_writes"), 60)
        seconds.clear()
        await asyncio.sleep(3)
    with network.isolate(victim):
        await asyncio.sleep(20)
    await network.until(lambda: list_reasons(network, "evicted"), 60)
    assert "the network failed" in list_reasons(network, "evicted")[0]


@pytest.mark.slow
@virtual
async def test_the_default_lease_tolerates_the_fsync_of_the_manual(network):
    assert await count_harm(network, 3, fsync=0.05) == (0, 0)
    assert not [one for one in network.events if one.event == SLOW]
