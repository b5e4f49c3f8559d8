"""Clients in a network namespace of their own never disturb three servers, and need no inbound connection."""

import signal
import time

import pytest

from benchmarks.clients.site import Site, find_arrivals, wait
from rapid._tools.bench.network import Network, between

from .cluster import prefer

pytestmark = [pytest.mark.network, pytest.mark.timeout(300)]


class Service:
    def __init__(self, network, site):
        self.network, self.site = network, site
        *self.hosts, self.outside = network.hosts
        self.servers = [self.start(number) for number in range(3)]

    def start(self, number):
        # a server that other tests starve delays its ticks, whatever its clients do
        return self.site.start("server", self.site.seeds[number], prefer(self.hosts[number]))

    def find(self, event, since):
        return sorted(
            (e for server in self.servers for e in server.find(event, since)), key=lambda e: e["at"]
        )

    def settle(self):
        since = time.monotonic()
        wait(lambda: len(self.find("tick", since)) >= 3 and all(s.find("view", since) for s in self.servers))
        assert {server.find("view")[-1]["size"] for server in self.servers} == {3}

    def expect_current(self, clients, count):
        view = self.servers[0].find("view")[-1]
        wait(lambda: len(find_arrivals([clients], view)) == count, 20)


@pytest.fixture
def service(rights):
    with Network(4) as network, Site([f"{host.address}:7400" for host in network.hosts[:3]]) as site:
        service = Service(network, site)
        service.settle()
        yield service


@pytest.mark.parametrize("fault", ["no route to one", "frozen", "come and go"])
def test_the_servers_work_on_through_a_fault_of_their_clients(service, fault):
    since, outside = time.monotonic(), service.outside
    if fault == "come and go":
        clients = service.site.start("visitors", 10, outside.command)
        wait(lambda: len(clients.find("visit")) > 150, 120)
    else:
        clients = service.site.start("clients", 20, outside.command)
        service.expect_current(clients, 20)
    if fault == "no route to one":
        service.network.drop(*between([outside], service.hosts[:1]))
    elif fault == "frozen":
        clients.send_signal(signal.SIGSTOP)
    wait(lambda: len(service.find("tick", since)) >= 25)
    assert {view["size"] for view in service.find("view", since)} == {3}
    assert not service.find("shard", since)
    lateness = [round(tick["late"], 3) for tick in service.find("tick", since)]
    assert max(lateness) < 1, str(lateness)
    clients.send_signal(signal.SIGCONT)
    if fault != "come and go":
        service.expect_current(clients, 20)


def test_a_client_behind_a_firewall_follows_a_rolling_and_a_full_restart(service):
    service.network.drop(f'oifname "{service.outside.link}" tcp flags & (syn | ack) == syn counter drop')
    clients = service.site.start("clients", 3, service.outside.command)
    for numbers in [0], [1], [2], [0, 1, 2]:
        for number in numbers:
            service.servers[number].terminate()
        for number in numbers:
            service.servers[number].wait(40)
        for number in numbers:
            service.servers[number] = service.start(number)
        service.settle()
        service.expect_current(clients, 3)
    assert len({view["cluster"] for view in clients.find("view")}) == 2
    assert not service.network.dropped()
