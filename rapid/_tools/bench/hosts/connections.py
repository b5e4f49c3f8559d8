"""Connects to the hosts of an inventory, chooses their addresses, and disconnects."""

import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from rapid._tools.bench.deployment import HostError
from rapid._tools.bench.hosts.deployment import RemoteHost
from rapid._tools.bench.hosts.inventory import Login, is_ipv4
from rapid._tools.bench.hosts.link import Link, gather
from rapid._tools.bench.hosts.remote.worker import LEASE


class Capacity(NamedTuple):
    """The cores and bytes of memory of the hosts' machines."""

    cores: int
    memory: int


class Connections:
    """The connections to the benchmark's helper process on each remote host. ``close`` cleans them up."""

    def __init__(self, logins: Sequence[Login]) -> None:
        self.logins = {login.name: login for login in logins}
        self._links: dict[str, Link] = {}
        self._hosts: dict[str, RemoteHost] = {}

    @property
    def hosts(self) -> list[RemoteHost]:
        """The hosts that are connected now, in the order of the inventory."""
        found = (self._hosts.get(name) for name in self.logins)
        return [host for host in found if host is not None and host.link.failure is None]

    @property
    def capacity(self) -> Capacity:
        machines = {host.facts["boot"]: host.facts for host in self.hosts}.values()
        cores, memory = sum(facts["cores"] for facts in machines), sum(facts["memory"] for facts in machines)
        return Capacity(cores, memory)

    def connect(self) -> list[RemoteHost]:
        """Start a worker on each host that has none, and return these hosts.

        Raises HostError, which names every host that failed.
        """
        connected = {host.name for host in self.hosts}
        return self._start([name for name in self.logins if name not in connected])

    def assign_addresses(self) -> None:
        """Choose each host's IP address for the members, and check that all hosts reach each other."""
        hosts = self.hosts
        for host in hosts:
            login, reached_at = self.logins[host.name], host.facts["reached_at"]
            is_usable = login.ssh and is_ipv4(reached_at) and not reached_at.startswith("127.")
            host.address = login.address or (reached_at if is_usable else "")
        known = next((host.address for host in hosts if host.address), "127.0.0.1")
        for host in hosts:
            host.address = host.address or gather([host.link.request("route", destination=known)])[0]
        listening = gather(host.link.request("listen", address=host.address) for host in hosts)
        others = {host.name: address for host, address in zip(hosts, listening, strict=True)}
        gather(host.link.request("reach", others=others) for host in hosts)

    def close(self) -> None:
        """End all workers. Warn about each host whose clean-up is not confirmed."""
        if unconfirmed := self._stop(list(self._links)):
            directories = {name: self._hosts[name].workspace for name in unconfirmed}
            # a new worker removes what a killed one has left
            with suppress(HostError):
                self._start(unconfirmed)
            reached = {host.name for host in self.hosts}
            self._stop(list(self._links))
            for name in (name for name in unconfirmed if name not in reached):
                print(
                    f"rapid bench: host {name}: cannot confirm the removal of {directories[name]}. A running"
                    f" host removes it within {LEASE} s; otherwise the next benchmark there does",
                    file=sys.stderr,
                )

    def _start(self, names: Sequence[str]) -> list[RemoteHost]:
        self._stop([name for name in names if name in self._links])
        for name in names:
            self._links[name] = Link(self.logins[name])
        replies = {
            name: self._links[name].request("open", parent=self.logins[name].directory) for name in names
        }
        for name, reply in replies.items():
            if reply.exception() is None:
                self._hosts[name] = RemoteHost(self._links[name], *reply.result().result)
        gather(replies.values())
        return [self._hosts[name] for name in names]

    def _stop(self, names: Sequence[str]) -> list[str]:
        """End these workers, and return the hosts that may still have a directory."""
        links = [self._links.pop(name) for name in names]
        for link in links:
            link.close()
        confirmed = {link for link in links if link.join()}
        return [name for name in names if name in self._hosts and self._hosts[name].link not in confirmed]
