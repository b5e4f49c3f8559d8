"""What a crashed member has sent must not arrive long afterwards, and stop the next cluster."""

import asyncio

from rapid.testing import virtual


@virtual(seeds=3)
async def test_the_probes_of_a_crashed_member_do_not_outlive_its_connection(network):
    first, survivor, third = await network.start(3)
    await asyncio.sleep(10)
    with network.link(first, survivor, loss=1.0):
        await asyncio.sleep(2)
        await network.crash(first, third)
        await asyncio.sleep(13)  # the next retransmission would come 26 s after the first loss
    founder, third = await asyncio.gather(network.restart(first), network.restart(third))
    await network.until(lambda: founder.view.size == 3 and survivor.view == founder.view)
    await network.stop(third)  # the old cluster was larger, and would outrank this one
    await network.until(lambda: founder.view.size == 2 and survivor.view == founder.view)
    before = survivor.stats.get("outranked", 0)
    await asyncio.sleep(60)
    assert survivor.stats.get("outranked", 0) == before
