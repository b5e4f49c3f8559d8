"""Listeners poll only their neighbours, and still learn of each sender that cannot reach them."""

import asyncio
import tracemalloc

import pytest

import rapid
from rapid._features.messaging import exchange, ledger, watch
from rapid._member.runtime.services import services_of
from rapid.testing import VirtualNetwork, virtual
from tests.features.messaging.listeners import MISSED, Listener, listening
from tests.features.messaging.test_worlds import World
from tests.support.markers import SLOW


@pytest.fixture(autouse=True)
def one_neighbour(monkeypatch):
    """Seven members then have as many strangers as dozens have otherwise."""
    monkeypatch.setattr(watch, "NEIGHBOURS", 1)


async def ring(network):
    """Return a member without a block, and six listeners in the order of the ring from there."""
    first, *others = sorted(await network.start(7), key=lambda cluster: cluster.node_id)
    listeners = [await network.spawn(cluster, Listener(cluster).__aenter__()) for cluster in others]
    await asyncio.sleep(5 + 6 * network.random.random())
    return first, listeners


async def cut_link(network):
    _, (sender, _, _, far, *_) = await ring(network)
    network.cut(sender.cluster, far.cluster)
    sender.peers.publish(b"held up")
    return far, 12


async def blocked_sender(network):
    _, (sender, _, _, far, *_) = await ring(network)
    network.block(sender.cluster, 60)
    sender.peers.publish(b"held up")
    return far, 15


async def ended_block(network):
    outside, (_, _, far, *_) = await ring(network)
    network.cut(outside, far.cluster)
    async with rapid.messages(outside, "topic") as peers:
        peers.publish(b"lost")
    network.heal()
    return far, 15


async def cut_off_from_the_alarm(network):
    _, (sender, second, before, far, after, last) = await ring(network)
    for one, other in ((sender, far), (second, before), (after, last)):
        network.cut(one.cluster, other.cluster)
        network.cut(other.cluster, one.cluster)
    sender.peers.publish(b"held up")
    return far, 21


async def is_told(network, fault):
    listener, seconds = await fault(network)
    await asyncio.sleep(seconds)
    assert listener.cluster.view.size == 7
    return MISSED in listener.events


@pytest.mark.parametrize(
    "fault",
    [
        pytest.param(cut_link, marks=SLOW),
        blocked_sender,
        pytest.param(ended_block, marks=SLOW),
        pytest.param(cut_off_from_the_alarm, marks=SLOW),
    ],
)
@virtual
async def test_a_distant_listener_is_told(network, fault):
    assert await is_told(network, fault)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "owner", "name", "bug"),
    [
        (cut_link, watch.Watch, "_is_stuck", lambda _: False),
        (blocked_sender, watch.Watch, "_spread", lambda *_: None),
        (ended_block, ledger.Account, "owes_count", lambda *_: False),
        (cut_off_from_the_alarm, watch, "ALARM_TICKS", 0),
    ],
)
def test_a_planted_bug_is_found(fault, owner, name, bug, monkeypatch):
    monkeypatch.setattr(owner, name, bug)
    assert not VirtualNetwork(seed=0).run(lambda network: is_told(network, fault))


@pytest.mark.slow
@virtual
async def test_random_faults_leave_no_silent_gap(network):
    await World(network).run()


@virtual
async def test_a_sender_that_raises_no_alarms_is_polled_by_all(network, monkeypatch):
    compose, old = exchange.Exchange._compose, []

    def compose_without_flag(self, *arguments):
        batch = compose(self, *arguments)
        return batch._replace(flags=batch.flags & ~exchange.ALARMS) if self in old else batch

    monkeypatch.setattr(exchange.Exchange, "_compose", compose_without_flag)
    monkeypatch.setattr(watch.Watch, "_is_stuck", lambda _: False)
    _, (sender, _, _, far, *_) = await ring(network)
    old.append(sender.peers._exchange)
    await asyncio.sleep(12)
    network.cut(sender.cluster, far.cluster)
    await network.until(lambda: MISSED in far.events, timeout=13)


@pytest.mark.slow
@virtual
async def test_idle_listeners_keep_connections_to_their_neighbours_only(network):
    _, listeners = await ring(network)
    network.block(listeners[0].cluster, 7)  # an alarm must end, too
    await asyncio.sleep(100)
    assert max(services_of(one.cluster).calls.outbound_streams for one in listeners) <= 3


@virtual
async def test_listeners_share_a_large_payload(network):
    size, (sender, *others) = 8 << 20, await network.start(5)
    async with listening(others) as listeners, rapid.messages(sender, "topic") as peers:
        payload = bytes(size)
        tracemalloc.start()
        try:
            network.link(latency=0.05)
            peers.publish(payload)
            answers = asyncio.ensure_future(peers.gather(payload))
            await asyncio.sleep(0.01)
            held = tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()
        await answers
        await peers.flush()
        assert all(one.events == [payload] * 2 for one in listeners)
    assert held < 2 * size
