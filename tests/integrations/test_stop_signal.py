"""A server's SIGTERM begins the budget of its member's stop."""

import signal
import sys
from math import inf

import pytest

import rapid
from rapid._member.runtime.services import services_of
from rapid._member.runtime.services.stop import Stop
from rapid.integrations.fastapi import lifespan


@pytest.mark.skipif(sys.platform == "win32", reason="SIGTERM cannot be handled")
async def test_the_lifespan_notes_sigterm_and_keeps_the_servers_handler():
    class Server:
        signals = 0

        def handle(self, number, frame):
            self.signals += 1

    server = Server()
    before = signal.signal(signal.SIGTERM, server.handle)
    try:
        async with lifespan(lambda: rapid.Cluster("127.0.0.1:0"))(None) as state:
            stop = services_of(state["rapid_cluster"]).shared(Stop)
            assert (stop.asked_at, signal.getsignal(signal.SIGTERM).__self__) == (inf, server)
            signal.raise_signal(signal.SIGTERM)
            assert stop.asked_at <= stop.clock()
            assert server.signals == 1
        assert signal.getsignal(signal.SIGTERM) == server.handle
    finally:
        signal.signal(signal.SIGTERM, before)
