"""Faults in virtual time. Each story returns the errors and the findings that an operator sees."""

import asyncio
import logging
import tempfile
from pathlib import Path

import rapid
from rapid.testing import VirtualNetwork
from tests.virtual.diagnosis.operator import Operator
from tests.virtual.diagnosis.service import Service, idle


def require_plain(text):
    assert type(text) is str, "serializers know no subclass"
    return text


async def ask(network, *addresses, operator=None):
    _, findings = await (operator or Operator(network)).examine(*addresses, patience=3)
    return [f"{one.code}: {one.text} {one.remedy}" for one in findings]


def keep_failing(network, errors, address=None, **options):
    async def main(address):
        while True:
            try:
                async with rapid.Cluster(address, **options):
                    await idle()
            except rapid.JoinError as error:
                errors.append(f"JoinError: {require_plain(error.args[0])}")
            await asyncio.sleep(1)

    return str(network.launch(main, address).endpoint)


async def crash_loop_after_a_planned_stop(network):
    with tempfile.TemporaryDirectory() as folder:
        service = Service(network, 3)
        await asyncio.gather(*(service.add(one, state=Path(folder, one)) for one in service.addresses))
        first, second, victim = service.addresses
        for end in (network.stop, network.crash, network.crash):
            await service.settle()
            await asyncio.sleep(3)
            await end(victim)
            await service.settle([first, second])
            await network.restart(victim)
        await service.settle()
        return await ask(network, first)


async def most_voters_are_killed(network):
    service = await Service(network, 5).start()
    await asyncio.sleep(10)
    await network.crash(*service.addresses[2:])
    await asyncio.sleep(15)
    return await ask(network, service.addresses[0])


async def all_firewalls_are_closed(network):
    seeds, errors = [network.address() for _ in range(3)], []
    network.firewall(seeds, seeds)
    settings = rapid.Settings.lan(join_timeout=20)
    for address in seeds:
        keep_failing(network, errors, address, seeds=seeds, bootstrap_expect=2, settings=settings)
    await asyncio.sleep(39)
    return errors + await ask(network, seeds[0])


async def the_only_seed_is_not_started(network):
    errors = []
    joiner = keep_failing(network, errors, seeds=[network.address()])
    await network.until(lambda: errors, 200)
    await asyncio.sleep(20)
    return errors + await ask(network, joiner)


async def evict_twice(network, second_fault):
    """Return the reason of an eviction that follows one for a pause of 16 s."""
    service = await Service(network, 3).start(None)
    *others, victim = service.addresses
    for fault, seconds in ((network.suspend, 16), (second_fault, 9)):
        await asyncio.sleep(2)
        with fault(victim):
            await asyncio.gather(asyncio.sleep(seconds), service.settle(others))
        await service.settle()
    answers = await Operator(network).inquire(victim)
    (report,) = (one.report for one in answers if one.address == victim)
    return [f"latest: {report['evictions'][0]['reason']}"]


async def a_short_pause_follows_a_long_one(network):
    return await evict_twice(network, network.suspend)


async def a_partition_follows_a_pause(network):
    return await evict_twice(network, network.isolate)


async def a_member_accepts_no_new_connection(network):
    """To the command, a member without file descriptors looks the same."""
    service, operator = await Service(network, 3).start(None), Operator(network)
    network.firewall(operator.host, service.addresses[2])
    return await ask(network, service.addresses[0], operator=operator)


async def a_host_is_down(network):
    service = await Service(network, 2).start(None)
    await network.crash(service.addresses[1], silent=True)
    await asyncio.sleep(3)
    return await ask(network, service.addresses[0])


async def a_member_is_on_probation(network):
    service = await Service(network, 6).start(None)
    *others, victim = service.addresses
    for _ in range(3):
        await service.settle()
        with network.isolate(victim):
            await service.settle(others)
        await asyncio.sleep(8)
    return await ask(network, victim)


async def the_seed_provider_fails(network):
    async def provide():
        raise OSError("unavailable")

    joiner = keep_failing(network, [], seeds=provide, bootstrap_expect=1)
    await asyncio.sleep(20)
    return await ask(network, joiner)


async def joiners_are_refused(network):
    seed, errors = await network.add(), []
    network.firewall(seed, hidden := network.address())
    keep_failing(network, errors, hidden, seeds=[seed.endpoint], settings=rapid.Settings.lan(join_timeout=15))
    await network.until(lambda: errors)
    keep_failing(network, errors, seeds=[seed.endpoint], settings=rapid.Settings.lan(h=8))
    await network.until(lambda: len(errors) > 1)
    return errors[:2]


async def most_voters_restart(network):
    service = await Service(network, 3).start(None)
    await network.crash(*service.addresses[:2])
    await asyncio.gather(*map(service.add, service.addresses[:2]))
    await service.settle()
    return []


STORIES = {
    crash_loop_after_a_planned_stop: (["flapping: .* removed 2 times.* keeps ending"], "network|3 times"),
    most_voters_are_killed: (["interrupted.* members have stopped", "^quorum_lost"], "network failed"),
    all_firewalls_are_closed: (["JoinError.*firewall", "not_a_member.*Open their ports"], "the only seed"),
    the_only_seed_is_not_started: (["JoinError.*start it"], "firewall"),
    a_short_pause_follows_a_long_one: (["latest: .* did not run for (9|10) s"], "latest: .*network"),
    a_partition_follows_a_pause: (["latest: the network failed"], "latest: .*did not run"),
    a_member_accepts_no_new_connection: (["no_answer.*limit of open files"], "host is down"),
    a_host_is_down: (["no_answer.*host is down"], "open files"),
    a_member_is_on_probation: (["not_a_member.*a restart ends the wait"], "name servers"),
    the_seed_provider_fails: (["not_a_member.*first check its name servers"], "firewall"),
    joiners_are_refused: (["JoinError.*the MTU", "JoinError.*the cluster's h=9"], "silent seed"),
    most_voters_restart: (["quorum lost.* none: the seeds found"], "repair the network"),
}
"""The patterns that must each occur in some line, and the pattern of wrong causes."""


def tell(story):
    """Return the lines of a story, after the warnings of its members."""
    network = VirtualNetwork(seed=1)
    lines = network.run(story)
    warnings = [entry for entry in network.events if entry.level >= logging.WARNING]
    for entry in warnings:
        assert type(entry.fields.get("reason", "")) is str, "serializers refuse a subclass"
    return [" ".join(map(str, [entry.event, *entry.fields.values()])) for entry in warnings] + lines
