"""The test kit's faults of connections have the same outcomes with the kernel's TCP and packet filter."""

import secrets
import subprocess
import sys
import time

import pytest

from rapid._tools.bench.network import Network

from . import sidecar
from .cluster import prefer
from .workers import Workers

pytestmark = [pytest.mark.network, pytest.mark.timeout(300)]
PORT = 7400


class Site:
    def __init__(self, network, workers):
        self.network, self.workers, self.hosts = network, workers, network.hosts

    def start(self, *numbers, **options):
        for number in numbers:
            usual = {"listen": self.address(number), "seeds": [self.address(0)], "bootstrap_expect": 1}
            # an observer that other tests overload finds nobody starved
            self.workers.start(number, usual | options, wrap=prefer(self.hosts[number]))

    def address(self, number):
        return f"{self.hosts[number].address}:{PORT}"

    def settle(self):
        assert self.workers.wait(60, lambda: self.workers.agree() and self.workers.at_work())

    def works_without(self, name):
        owners = self.workers.owners(time.monotonic() - 1).values()
        return all(found and name not in found for found in owners)

    def loses_a_member(self, seconds):
        return self.workers.wait(seconds, lambda: any(len(v["members"]) < 3 for v in self.workers.views()))

    def forget_connections(self, number):
        """Return rules that drop the packets of this host's open connections."""
        listed = subprocess.check_output(self.hosts[number].command("ss", "-Htn"), text=True)
        ports = {end.rpartition(":")[2] for line in listed.splitlines() for end in line.split()[3:5]}
        ephemeral = ", ".join(ports - {str(PORT)})
        return [f"tcp {side} {{ {ephemeral} }} counter drop" for side in ("sport", "dport")]


@pytest.fixture
def site(rights, tmp_path):
    with Network(3) as network, Workers(tmp_path / "logs") as workers:
        yield Site(network, workers)


def test_nobody_is_removed_when_open_connections_die(site) -> None:
    site.start(0, 1, 2)
    site.settle()
    site.network.drop(*site.forget_connections(2))
    assert not site.loses_a_member(20)
    assert site.network.dropped()
    site.settle()


@pytest.mark.parametrize("verdict", ["drop", "reject with tcp reset"])
def test_a_member_that_cannot_connect_out_works_while_its_connections_live(site, verdict) -> None:
    site.start(0, 1, 2)
    site.settle()
    firewall = f'iifname "{site.hosts[2].link}" tcp flags & (syn | ack) == syn counter {verdict}'
    site.network.drop(firewall)
    assert not site.loses_a_member(10)
    site.settle()
    site.network.drop(firewall, *site.forget_connections(2))
    assert site.workers.wait(40, lambda: site.works_without(site.workers.running[2][0]))
    site.network.heal()
    site.settle()


def test_a_joiner_behind_a_black_hole_for_large_packets_stays_out(site) -> None:
    site.start(0, metadata={"key": secrets.token_hex(800)})
    site.settle()
    site.network.drop(f'oifname "{site.hosts[1].link}" ip length > 1400 counter drop')
    site.start(1)
    assert site.workers.wait(60, lambda: 1 not in site.workers.running)
    assert site.network.dropped()
    site.settle()


def test_replicas_behind_one_virtual_address_form_one_cluster(site) -> None:
    backends = ", ".join(f"{number} : {host.address}" for number, host in enumerate(site.hosts))
    rules = f"""table ip service {{
        chain before {{ type nat hook prerouting priority -100
            ip daddr 10.77.0.200 dnat to numgen random mod 3 map {{ {backends} }}
        }}
        chain after {{ type nat hook postrouting priority 100
            ct status dnat masquerade
        }}
    }}\n"""
    subprocess.run(site.network.router.command("nft", "-f", "-"), input=rules, text=True, check=True)
    for numbers in (0, 1), (2,):
        site.start(*numbers, seeds=[f"10.77.0.200:{PORT}"])
        site.settle()
    assert len(site.workers.views()) == 3


def test_a_killed_process_behind_a_proxy_is_removed(site) -> None:
    command = site.hosts[2].command(
        sys.executable, sidecar.__file__, site.hosts[2].address, str(PORT), "7401"
    )
    with subprocess.Popen(command) as proxy:
        try:
            site.start(0, 1)
            site.start(2, listen="127.0.0.1:7401", advertise=site.address(2))
            site.settle()
            assert len(site.workers.views()) == 3
            site.workers.kill(2)
            assert site.loses_a_member(15)
            site.settle()
        finally:
            proxy.kill()
