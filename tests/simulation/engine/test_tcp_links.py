"""Links that lose packets as TCP does."""

from functools import partial

import pytest

from benchmarks.tcp_loss import share_slower, simulate
from rapid.simulation import ANY, Link, ScenarioError, World

MEASURED = {
    0.1: (0.189, 0.036, 0.007, 0.0, 0.0),
    0.2: (0.369, 0.182, 0.072, 0.013, 0.005),
    0.3: (0.582, 0.45, 0.306, 0.126, 0.054),
}
"""The shares of slow round trips on Linux, by loss, from ``benchmarks/tcp_loss.py``."""


def send(link, times):
    """Send one message at each of these times, and return the world and the arrivals."""
    world, arrivals = World(1), []
    world.start([world.add(address, seeds=[]) for address in ("a:1", "b:1")])
    world.link(ANY, ANY, link)
    sender, receiver = world.live
    for at in times:
        arrive = partial(lambda sent: arrivals.append((sent, world.now)), at)
        world.after(at, partial(world.network.stream, sender, receiver.host, arrive))
    return world, arrivals


def test_messages_arrive_once_and_in_order() -> None:
    times = [step / 10 for step in range(300)]
    world, arrivals = send(Link(loss=0.2, tcp=True), times)
    world.run(60.0)
    assert [sent for sent, _ in arrivals] == times
    assert world.counts["packets_retransmitted"] > 30


def test_a_stall_lasts_until_the_next_retransmission_after_the_repair() -> None:
    world, arrivals = send(Link(loss=1.0, tcp=True), [0.0, 4.5])
    world.after(4.0, world.heal)
    world.run(10.0)
    assert [at for _, at in arrivals] == pytest.approx([0.204 * 31] * 2, abs=0.01)


def test_a_connection_without_progress_is_replaced_and_loses_its_messages() -> None:
    world, arrivals = send(Link(loss=1.0, tcp=True), [0.0, 20.0])
    world.after(15.0, world.heal)
    world.run(30.0)
    assert [sent for sent, _ in arrivals] == [20.0]


@pytest.mark.parametrize("loss", MEASURED)
def test_round_trips_take_about_as_long_as_on_linux(loss) -> None:
    shares = share_slower(simulate(loss, connections=40))
    assert shares == pytest.approx(MEASURED[loss], rel=0.3, abs=0.04)


def test_tcp_does_not_reorder() -> None:
    with pytest.raises(ScenarioError, match="tcp"):
        Link(tcp=True, reordering=0.1)
