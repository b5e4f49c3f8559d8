"""What the interface promises to features, beyond what their own tests show."""

import asyncio
import gc
import weakref

import pytest

import rapid
from rapid import blocking
from rapid._member.runtime.farewells import FAREWELL_TIMEOUT
from rapid._member.runtime.services import services_of
from rapid.testing import virtual


@pytest.mark.parametrize("other", [None, "127.0.0.1:1", blocking.Cluster("127.0.0.1:0")], ids=repr)
def test_only_a_cluster_has_services(other):
    with pytest.raises(rapid.SettingsError, match=r"is not a rapid\.Cluster"):
        services_of(other)


def test_a_member_that_has_not_started_says_so():
    services = services_of(rapid.Cluster("127.0.0.1:0", cluster_name="shop"))
    assert (services.view, services.has_started, services.is_bound) == (None, False, False)
    assert services.setup.cluster_name == "shop"
    for ask in (services.require_view, services.require_member, lambda: services.calls):
        with pytest.raises(rapid.StateError, match=r"start\(\)"):
            ask()


def test_the_services_do_not_keep_their_cluster_alive():
    cluster = rapid.Cluster("127.0.0.1:0")
    services, dropped = services_of(cluster), weakref.ref(cluster)
    del cluster
    gc.collect(0)
    assert dropped() is None
    assert not services.closed


def test_each_member_has_one_shared_object_for_each_factory():
    def inner(services):
        return [services]

    def outer(services):
        return [services.shared(inner)]

    one, other = (services_of(rapid.Cluster("127.0.0.1:0")) for _ in range(2))
    assert one.shared(outer) is one.shared(outer)
    assert one.shared(outer)[0] is one.shared(inner)
    assert (one.shared(inner), other.shared(inner)) == ([one], [other])


@virtual
async def test_all_farewells_precede_the_leave_and_none_holds_it_up(network):
    a, b, _ = await network.start(3)
    heard = []

    async def hear(sender, payload):
        heard.append((payload, sender in b.view))
        return b""

    async def serve():
        services_of(b).calls.serve("farewell", hear)

    def say(word):
        return lambda: services_of(a).calls.request(b.endpoint, "farewell", word)

    async def fail():
        raise RuntimeError("a defect")

    await network.spawn(b, serve())
    for farewell in (say(b"first"), fail, asyncio.Event().wait, say(b"second")):
        services_of(a).before_leave(farewell)
    began = network.now
    await network.spawn(a, a.leave())
    assert heard == [(b"first", True), (b"second", True)]
    assert FAREWELL_TIMEOUT <= network.now - began < FAREWELL_TIMEOUT + 1
    assert sum(entry.event.startswith("a farewell has failed") for entry in network.events) == 1


@virtual
async def test_a_problem_shows_in_the_status_and_only_a_hang_ends_readiness(network):
    (a,) = await network.start(1)
    services = services_of(a)
    services.report("one", "slow")
    assert (a.status.reason, a.status.hung) == ("slow", False)
    services.report_hang("one", "stuck")
    assert (a.status.reason, a.status.hung) == ("stuck", True)
    services.report_hang("one", None)
    services.report("one", None)
    assert not a.status.reason
    assert not a.status.hung
