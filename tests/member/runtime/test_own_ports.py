"""The error for a port in use names a member of the same process, and blames no other."""

import socket

import pytest

import rapid

OWN = "member of this process"


async def fail_at(address):
    with pytest.raises(rapid.BindError, match="cannot listen") as caught:
        await rapid.Cluster(address).start()
    return str(caught.value)


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_a_member_is_named_for_as_long_as_it_holds_the_port(host):
    async with rapid.Cluster("127.0.0.1:0") as first:
        message = await fail_at(f"{host}:{first.endpoint.port}")
        assert f"{OWN} listens on {first.endpoint}" in message
        assert "leave()" in message
    with socket.create_server(tuple(first.endpoint)):
        assert OWN not in await fail_at(first.endpoint)


@pytest.mark.linux
async def test_a_member_at_another_address_or_port_is_not_named():
    async with rapid.Cluster("127.0.0.1:0") as first:
        for address in (("127.0.0.2", first.endpoint.port), ("127.0.0.1", 0)):
            with socket.create_server(address) as other:
                assert OWN not in await fail_at(rapid.Endpoint(*other.getsockname()))
