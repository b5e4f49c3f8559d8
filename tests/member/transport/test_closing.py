"""A member that stops waits for its peers' answers, and not for a timer."""

import pytest

from rapid import Cluster, Settings
from rapid._member.runtime import lifetime
from rapid._member.transport import transport

HERE = "127.0.0.1:0"


@pytest.mark.parametrize("ending", ["leave", "close"])
@pytest.mark.parametrize("client", [False, True], ids=["member", "client"])
async def test_a_stop_does_not_need_its_timeout(client, ending, monkeypatch):
    settings = Settings.local()
    async with Cluster(HERE, settings=settings) as first:
        peer = Cluster(HERE, seeds=[first.endpoint], settings=settings, client=client)
        await peer.start()
        try:
            with monkeypatch.context() as patch:
                patch.setattr(transport, "STOP_TIMEOUT", 2 * lifetime.CLOSE_TIMEOUT)
                await getattr(first, ending)()
                assert first._feed.closed
        finally:
            await peer.close()
