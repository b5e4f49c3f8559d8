"""The contract of RendezvousHandler with real PyTorch, on loopback. Run by ``make torchrun-handler``."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from rapid import blocking
from tests.support.waiting import wait_until

api = pytest.importorskip("torch.distributed.elastic.rendezvous")


@pytest.fixture
def create():
    """A function that creates a handler through the entry point, as torchrun does."""
    with ExitStack() as stack:
        ports = [
            stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(3)
        ]
    handlers = []

    def create(least, most, **conf):
        conf = {"last_call_timeout": "1", "join_timeout": "60", "close_timeout": "5", **conf}
        parameters = api.RendezvousParameters("rapid", create.endpoints, "job", least, most, **conf)
        handlers.append(api.rendezvous_handler_registry.create_handler(parameters))
        return handlers[-1]

    create.endpoints = ",".join(f"localhost:{port}" for port in ports)
    yield create
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda handler: handler.shutdown(), handlers))


def gather(handlers):
    with ThreadPoolExecutor(8) as pool:
        return list(pool.map(lambda handler: handler.next_rendezvous(), handlers))


def test_a_group_shares_a_store_and_an_arrival_waits_until_the_exit_barrier(create):
    from torch.distributed.elastic.agent.server.api import _TERMINAL_STATE_SYNC_ID
    from torch.distributed.elastic.utils.store import _barrier_nonblocking

    first, second = create(2, 3), create(2, 3)
    assert isinstance(first, api.RendezvousHandler)
    a, b = gather([first, second])
    assert ({a.rank, b.rank}, a.world_size, a.bootstrap_store_info) == ({0, 1}, 2, b.bootstrap_store_info)
    a.store.set("key", "value")
    assert (b.store.get("key"), first.num_nodes_waiting()) == (b"value", 0)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(create(2, 3).next_rendezvous)
        wait_until(lambda: first.num_nodes_waiting() == 1)
        _barrier_nonblocking(b.store, 2, _TERMINAL_STATE_SYNC_ID)
        assert first.num_nodes_waiting() == 0
        second.shutdown()
        assert isinstance(waiting.exception(60), api.RendezvousGracefulExitError)
    wait_until(first.is_closed)
    with pytest.raises(api.RendezvousClosedError):
        first.next_rendezvous()


def test_a_failure_stops_the_other_node_and_fails_the_spare(create):
    failing, other = create(2, 2), create(2, 2)
    gather([failing, other])
    spare = create(2, 2)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(spare.next_rendezvous)
        wait_until(spare._rounds._is_spare)
        try:
            raise RuntimeError("as torchrun's ChildFailedError")
        except RuntimeError:
            failing.shutdown()
        assert type(waiting.exception(60)) is api.RendezvousClosedError
    wait_until(other.num_nodes_waiting)
    with pytest.raises(api.RendezvousClosedError, match="no restart left"):
        other.next_rendezvous()


def test_nodes_without_a_vote_leave_the_endpoints_to_permanent_voters(create):
    with ExitStack() as stack, ThreadPoolExecutor(3) as pool:
        nodes = [create(2, 2, votes="false"), create(2, 2, votes="false", listen="127.0.0.1:0")]
        seeds = create.endpoints.split(",")
        voters = [blocking.Cluster(seed, seeds=seeds, cluster_name="job") for seed in seeds]
        list(pool.map(stack.enter_context, voters))
        assert {info.rank for info in gather(nodes)} == {0, 1}
        assert (voters[0].view.size, len(voters[0].view.voters)) == (5, 3)
        assert all(pool.map(lambda node: node.shutdown(), nodes))


def test_a_lone_node_is_warned_and_times_out(create, caplog):
    lone = create(2, 3, join_timeout="500ms")
    with pytest.raises(api.RendezvousTimeoutError, match="localhost|127.0.0.1"):
        lone.next_rendezvous()
    assert lone.shutdown()
    create(1, 2, bootstrap_expect="1").next_rendezvous()
    assert "cannot survive a failure" in caplog.text
