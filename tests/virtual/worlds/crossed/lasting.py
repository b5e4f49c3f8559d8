"""Faults of one member that stay, and the time within which the manual promises that all work runs again."""

from contextlib import suppress
from functools import partial

import rapid


def bound(settings):
    return settings.quorum_timeout + 9 * settings.probe_interval + 3 * settings.lease


async def block_egress(network, victim, other, reject=False):
    network.sever(victim, None)
    return network.firewall(victim, None, reject=reject)


async def block_ingress(network, victim, other):
    network.sever(None, victim)
    return network.firewall(None, victim)


async def block_one_link(network, victim, other):
    network.sever(victim, other.address)
    return network.firewall(victim, other.address)


async def block_new_connections(network, victim, other):
    return network.firewall(victim, None)


async def lose_large_packets(network, victim, other):
    async def update():
        with suppress(rapid.WaitTimeout):
            await other.cluster.update(metadata={"key": network.random.randbytes(800).hex()})

    fault = network.limit_packets(victim, both=True)
    network.spawn(other.address, update())
    return fault


async def crash_behind_proxy(network, victim, other):
    fault = network.proxy(victim)
    await network.crash(victim)
    return fault


LASTING = {
    "dropped egress": block_egress,
    "rejected egress": partial(block_egress, reject=True),
    "dropped ingress": block_ingress,
    "one blocked link": block_one_link,
    "no new connections": block_new_connections,
    "lost large packets": lose_large_packets,
    "a crash behind a proxy": crash_behind_proxy,
}
