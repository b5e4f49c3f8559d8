"""The check for a listener leaves nothing behind that keeps a member from listening."""

import asyncio
import socket

import pytest

import rapid
from rapid._member.transport.tcp_check import tcp_listens


@pytest.mark.linux
async def test_a_member_can_listen_on_the_local_port_of_a_finished_check():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert await tcp_listens(["127.0.0.1"], listener.getsockname()[1])
        connection, (_, port) = await asyncio.to_thread(listener.accept)
        connection.close()  # the check has closed first, so its port is in TIME_WAIT
    async with rapid.Cluster(f"127.0.0.1:{port}") as member:
        assert member.endpoint.port == port
