"""A seed serves more joiners than it has streams, and joiners do not keep their streams."""

import socket

import pytest

import rapid
from rapid._member.transport import transport
from rapid.overlay.member import ClusterId, Member
from rapid.protocol.messages import Admitted, JoinRequest, ObserveRequest
from rapid.settings import Settings
from tests.support.library_loop import on_library_loop
from tests.support.waiting import until

from .test_limits import limited
from .test_transport import NODE, Peer, peer


def ask_to_relay(joiner: Peer, seed: Peer) -> None:
    request = ObserveRequest(joiner.me, Member(joiner.me, NODE), ClusterId(b"c" * 16), 1, relay=True)
    joiner.transport.send(seed.me, request)


@on_library_loop
async def test_waiting_joiners_give_way_without_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    limited(monkeypatch, inbound=2)
    async with peer() as seed, peer() as member, peer() as first, peer() as second, peer() as third:
        ask_to_relay(member, seed)
        member.say(seed.me)  # it has joined
        await until(lambda: len(seed.messages) == 2)
        for joiner in (first, second, third):
            ask_to_relay(joiner, seed)
            await until(lambda joiner=joiner: seed.messages[-1].sender == joiner.me or joiner.failures)
        await until(lambda: not first.transport._outbound and not second.transport._outbound)
        assert [one.failures for one in (member, first, second, third)] == [[]] * 4
        assert (seed.stats["streams_evicted_inbound"], seed.stats["rejected:stream"]) == (2, 0)
        assert {stream.sender for stream in seed.transport._inbound} == {member.me, third.me}


@on_library_loop
async def test_a_joiner_that_gave_way_still_gets_its_answer(monkeypatch):
    limited(monkeypatch, inbound=1)
    async with peer() as seed, peer() as first, peer() as second:
        ask_to_relay(first, seed)
        await until(lambda: seed.messages)
        (token,) = seed.transport.inbound
        ask_to_relay(second, seed)
        await until(lambda: token.closed)
        seed.transport.reply(token, answer := Admitted(seed.me, ClusterId(b"c" * 16), 2))
        await until(lambda: first.messages == [answer])


@on_library_loop
async def test_only_an_unused_stream_to_a_seed_is_closed_after_joining(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(transport, "FIRST_FRAME_TIMEOUT", 0.6)  # the sweep runs at half of it
    async with peer(settings=Settings.local()) as joiner, peer() as seed, peer() as used, peer() as other:
        joiner.say(other.me)
        for asked in (used, seed):
            joiner.transport.send(asked.me, JoinRequest(joiner.me, NODE, 1, 10, 9, 3))
        joiner.transport.release_seeds()
        joiner.say(used.me)
        await until(lambda: seed.me not in joiner.transport._outbound)
        assert joiner.transport._outbound.keys() == {used.me, other.me}
        assert not joiner.failures


async def test_a_member_releases_its_seeds_when_it_has_joined(monkeypatch: pytest.MonkeyPatch) -> None:
    released = set()
    monkeypatch.setattr(transport.Transport, "release_seeds", lambda self: released.add(self.me))
    async with (
        rapid.Cluster("127.0.0.1:0", settings=Settings.local()) as seed,
        rapid.Cluster("127.0.0.1:0", settings=Settings.local(), seeds=[str(seed.endpoint)]) as joiner,
    ):
        assert joiner.endpoint in released


@on_library_loop
async def test_only_a_seed_that_shakes_hands_counts_as_running():
    running = []
    with socket.create_server(("127.0.0.1", 0)) as frozen:  # its host accepts connections
        async with peer(settings=Settings.local()) as joiner, peer() as seed:
            joiner.transport.seed_runs = running.append
            for asked in (rapid.Endpoint(*frozen.getsockname()), seed.me):
                joiner.transport.send(asked, JoinRequest(joiner.me, NODE, 1, 10, 9, 3))
            await until(lambda: running)
            assert running == [seed.me]
