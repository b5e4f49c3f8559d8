"""The log of a service with a witness names the present cause of each pause, and the right remedy."""

import asyncio

from rapid.testing import virtual

from .test_witness import resume, start


def logged(network, event, field, pod):
    name = network.name(pod.address)
    return [one.fields[field] for one in network.events if (one.who, one.event) == (name, event)]


@virtual
async def test_a_block_blames_the_witness_for_a_wait_that_the_witness_causes(network):
    service = await start(network, 1)
    service.distort = lambda pod, addresses: []
    await asyncio.sleep(30)
    reasons = logged(network, "exclusive work waits for a lease", "reason", service.pods[0])
    assert "the witness has not listed" in reasons[-1]
    assert not any("no majority answers" in reason for reason in reasons)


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
        assert "less than 14 s" in afterwards


@virtual
async def test_the_remedy_for_a_lost_quorum_is_that_the_platform_drops_the_voters(network):
    service = await start(network, 3)
    survivor, *host = service.pods
    await service.lose(host)
    await asyncio.sleep(30)
    (remedy,) = logged(network, "quorum lost", "remedy", survivor)
    assert "missing voters for 14 s" in remedy


@virtual
async def test_the_status_shows_why_the_witness_cannot_be_asked(network):
    def refuse(pod, addresses):
        raise PermissionError("apply this Role")

    service = await start(network, 1)
    service.distort = refuse
    await network.until(lambda: "apply this Role" in (service.pods[0].cluster.status.reason or ""), 12)
