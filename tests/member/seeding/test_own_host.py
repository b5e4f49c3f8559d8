"""A host whose own name resolves to loopback, as on Debian and Ubuntu."""

import json
import shutil
import socket
import sys
from collections import Counter

import pytest
from structlog.testing import capture_logs

from rapid import Endpoint, discovery
from rapid._member.seeding import own_host
from rapid._member.seeding.own_host import Listener
from rapid._member.seeding.seeds import LOOPBACK_ONLY, Discovery, count_majority
from tests.member.transport.names import loopbacks
from tests.real.platforms.isolation import unshare
from tests.support.processes import run_command

HERE, THERE = "203.0.113.1", "203.0.113.2"
"""Addresses for documentation. No test connects to them."""


@pytest.fixture
def port(names, monkeypatch):
    """Set the host up, and return a port that is free at its name's loopback address."""
    monkeypatch.setattr(socket, "gethostname", lambda: "Node1")
    own = ["node1", "node1.example.org", "alias"]
    names.addresses = {**{name: ["127.0.1.1"] for name in own}, "node1.elsewhere.org": [THERE]}
    with socket.create_server(("127.0.1.1", 0)) as server:
        return server.getsockname()[1]


async def look_up(seeds, listen, me, **options):
    found = Discovery(discovery.static(seeds), 15.0, Counter(), **options)
    found.listener = await Listener.locate(listen)
    return found, await found.addresses(me)


@loopbacks
@pytest.mark.parametrize("as_written", [False, True])
@pytest.mark.parametrize("listen", [HERE, "0.0.0.0"])
@pytest.mark.parametrize("name", ["node1", "node1.example.org"])
async def test_the_own_name_stands_for_this_member(port, name, listen, as_written):
    me, other = Endpoint(HERE, port), Endpoint(THERE, port)
    found, seeds = await look_up([f"{name}:{port}", other], Endpoint(listen, port), me, as_written=as_written)
    assert seeds == [me, other]
    assert not found.seed_errors()


@loopbacks
async def test_other_ports_names_and_listeners_do_not(port):
    me, loopback = Endpoint(HERE, port), Endpoint("127.0.1.1", port)
    listed = ["node1:1", f"node1.elsewhere.org:{port}", f"alias:{port}"]
    assert (await look_up(listed, me, me))[1] == [Endpoint("127.0.1.1", 1), Endpoint(THERE, port), loopback]
    with socket.create_server(tuple(loopback)):
        assert (await look_up([f"node1:{port}"], me, me))[1] == [loopback]


@loopbacks
@pytest.mark.parametrize("as_written", [False, True])
@pytest.mark.parametrize("listen", ["node1", "127.0.0.1"])
async def test_a_member_on_loopback_says_once_that_other_hosts_cannot_reach_it(port, listen, as_written):
    me = Endpoint(listen, port)
    with capture_logs() as logs:
        found, _ = await look_up([me, "alias:1"], me, me, as_written=as_written)
        assert found.loopback_problem is None
        found, _ = await look_up([me, "node1.elsewhere.org:1"], me, me, as_written=as_written)
        await found.addresses(me)
    assert [entry["reason"] for entry in logs if entry["event"] == LOOPBACK_ONLY] == [found.loopback_problem]
    assert f"{THERE}:1" in found.loopback_problem
    assert ("/etc/hosts" in found.loopback_problem) is (listen == "node1")
    assert found.loopback_problem in map(str, found.seed_errors().values())


@pytest.mark.slow
def test_three_debian_hosts_form_a_cluster_or_say_why_not():
    trial = unshare("-nmu", "ip", "link", "add", "hub", "type", "bridge")
    if not shutil.which("unshare") or run_command(*trial, check=False).returncode:
        pytest.skip("needs unshare, ip and user namespaces")
    done = run_command(*unshare("-n"), sys.executable, "-m", "tests.virtual.fixed_hosts.debian", timeout=100)
    hosts = json.loads(done.stdout)
    outcomes = {title: [host[title] for host in hosts] for title in hosts[0]}

    for outcome in outcomes.pop("listen by name"):
        assert "only on loopback" in outcome.get("error", outcome.get("reason"))
        assert any(line.startswith(LOOPBACK_ONLY) for line in outcome["log"])
    for outcome in outcomes.pop("one advertised address")[1:]:
        assert "two processes advertise" in outcome["error"]
    for title, found in outcomes.items():
        assert len({outcome["cluster"] for outcome in found}) == 1, title
        assert [outcome["reason"] for outcome in found] == [None] * 3, title
    assert [one["endpoint"] for one in outcomes["auto with one seed"]] == ["10.9.0.1", "10.9.0.2", "10.9.0.3"]


NONLOCAL_BIND = """ip link set lo up
ip link add near type veth peer name far
ip link set near up; ip link set far up
for host in 10.9.0.3/24 10.9.0.4/24; do ip address add $host dev near; done
for host in fd00::3/64 fd00::4/64; do ip address add $host dev near nodad; done
for version in 4 6; do echo $0 > /proc/sys/net/ipv$version/ip_nonlocal_bind; done
exec "$@"
"""


@pytest.mark.linux
@pytest.mark.parametrize("nonlocal_bind", "01")
def test_only_the_addresses_of_this_host_are_local_although_any_can_be_bound(nonlocal_bind):
    in_namespace = *unshare("-n"), "sh", "-ec", NONLOCAL_BIND, nonlocal_bind
    if not shutil.which("unshare") or run_command(*in_namespace, "true", check=False).returncode:
        pytest.skip("needs unshare, ip, IPv6 and user namespaces")
    own = ["10.9.0.3", "10.9.0.4", "fd00::3", "fd00::4", "::ffff:10.9.0.4", "127.0.1.1", "::1"]
    others = ["10.9.0.1", "fd00::1", "::ffff:10.9.0.1", THERE, "2001:db8::1"]
    program = f"from rapid._member.seeding.own_host import is_local; print(*filter(is_local, {own + others}))"
    assert run_command(*in_namespace, sys.executable, "-c", program).stdout.split() == own


@pytest.mark.parametrize(
    ("hosts", "own", "majority"),
    [
        ("10.0.0.1 ::a 10.0.0.2 ::b 10.0.0.3 ::c", "10.0.0.2 ::b", 3),
        ("10.0.0.1 ::a 10.0.0.2 ::b", "10.0.0.2 ::b", 2),
        ("10.0.0.1 ::a 10.0.0.2 ::b 10.0.0.3 ::c", "10.0.0.2", 4),
        ("10.0.0.1 ::a 10.0.0.2 ::b 10.0.0.3 ::c", "::a ::b", 4),
        ("10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.4", "10.0.0.1 10.0.0.2", 3),
    ],
)
def test_the_default_majority_counts_both_addresses_of_this_host_once(monkeypatch, hosts, own, majority):
    monkeypatch.setattr(own_host, "is_local", own.split().__contains__)
    assert count_majority(discovery.static([Endpoint(host, 7400) for host in hosts.split()])) == majority


def test_two_ports_of_this_host_are_two_seeds(monkeypatch):
    monkeypatch.setattr(own_host, "is_local", lambda _: True)
    assert count_majority(discovery.static(["10.0.0.1:7400", "[::a]:7401"])) == 2
