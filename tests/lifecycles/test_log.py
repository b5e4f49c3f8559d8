"""The log of a service with a witness names the present cause of each pause, and the right remedy."""

import asyncio

from rapid.testing import virtual

from .test_witness import resume, start


def logged(network, event, field, pod):
    name = network.name(pod.address)
    return [one.fields[field] for one in network.events if (one.who, one.event) == (name, event)]


@virtual
async def test_the_wait_after_an_outage_of_the_name_service_is_logged_once(network):
    service = await start(network, 3)
    service.distort = lambda pod, addresses: []
    await asyncio.sleep(12)
    service.distort = None
    await resume(service)
    for pod in service.pods:
        _, outage, afterwards = logged(network, "this member's work is blocked", "reason", pod)
        assert "has not listed" in outage
        assert "has listed this member for less than 14 s" in afterwards
