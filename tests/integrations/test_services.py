"""Addresses that members publish in their metadata, as another host must read them."""

import pytest
from structlog.testing import capture_logs

from rapid import Endpoint, Member, NodeId
from rapid.integrations.grpc_channel import FollowingChannel, target
from rapid.integrations.services import LoopbackCheck, service_url
from rapid.testing import virtual
from tests.features.work.test_leftovers import find_warnings


def member(host, **metadata):
    return Member(Endpoint(host, 7400), NodeId(b"n" * 16), metadata)


@pytest.mark.parametrize(
    ("host", "published", "meant"),
    [
        ("10.0.0.1", "http://0.0.0.0:8000/a://0.0.0.0", "http://10.0.0.1:8000/a://0.0.0.0"),
        ("10.0.0.1", "https://[::]", "https://10.0.0.1"),
        ("fd00::1", "http://[::]:8000/", "http://[fd00::1]:8000/"),
        ("10.0.0.1", "http://0.0.0.0.example", "http://0.0.0.0.example"),
        ("10.0.0.1", "http://[::", "http://[::"),
        ("10.0.0.1", "http://:8000", "http://10.0.0.1:8000"),
        ("fd00::1", "http://*:8000/a://*:1", "http://[fd00::1]:8000/a://*:1"),
        ("10.0.0.1", "http://0:8000/", "http://10.0.0.1:8000/"),
        ("10.0.0.1", "http://a/b://*:1", "http://a/b://*:1"),
        ("10.0.0.1", "http://:1234@a/", "http://:1234@a/"),
        ("10.0.0.1", "", ""),
    ],
)
def test_a_wildcard_in_a_url_means_the_members_host(host, published, meant):
    assert service_url(member(host, url=published), "url") == meant


@pytest.mark.parametrize(
    ("home", "published"), [("127.0.0.1", "[::]:80"), ("::1", "0.0.0.0:80"), ("localhost", "[::]:80")]
)
def test_a_member_on_loopback_keeps_a_wildcard_of_another_family(home, published):
    local = member(home, grpc=published, url=f"http://{published}")
    assert (target(local, "grpc"), service_url(local, "url")) == (published, f"http://{published}")


def test_a_member_on_loopback_replaces_a_wildcard_of_its_own_family():
    assert target(member("127.0.0.2", grpc="0.0.0.0:80"), "grpc") == "127.0.0.2:80"


@pytest.mark.parametrize(
    ("home", "published", "warnings"),
    [
        ("10.0.0.2", "127.0.0.1", 1),
        ("10.0.0.2", "::1", 1),
        ("other.example", "LocalHost", 1),
        ("10.0.0.2", "10.0.0.3", 0),
        ("10.0.0.1", "127.0.0.1", 0),
        ("127.0.0.2", "127.0.0.1", 0),
    ],
)
def test_only_a_loopback_address_from_another_host_gets_a_warning(home, published, warnings):
    loopback = LoopbackCheck()
    with capture_logs() as logs:
        for _ in range(2):
            loopback.check(member(home, key=published), "key", published, Endpoint("10.0.0.1", 7400))
    assert len(logs) == warnings


@virtual
async def test_a_channel_follows_wildcards_and_warns_once_of_loopback(network):
    caller = await network.add(metadata={"grpc": "127.0.0.1:1"})
    other = await network.add(metadata={"grpc": "[::]:2"})
    await caller.wait_for(2)
    async with FollowingChannel(caller, "grpc") as channel:
        assert set(channel.targets.values()) == {"127.0.0.1:1", f"{other.endpoint.host}:2"}
        assert not find_warnings(network, "loopback address")
        for address in ("localhost:3", "[::1]:4"):
            await other.update(metadata={"grpc": address})
            await network.until(lambda address=address: address in channel.targets.values())
    assert len(find_warnings(network, "loopback address")) == 1
