"""Hosts on a network that can drop packets: each has a network namespace, with a router between them.

Nothing outside these namespaces changes. The router drops the packets, as a real network does: the kernel of
the sender is not notified. Tests and benchmarks both use this module::

    with Network(3) as network:
        subprocess.run(network.hosts[0].command("ping", "-c1", network.hosts[1].address))
        network.drop(inbound(network.hosts[2], percent=80))
        network.heal()
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Collection
from contextlib import ExitStack, closing
from pathlib import Path
from types import TracebackType
from typing import Protocol, Self

from rapid._tools.bench.namespaces import Namespace

_GATEWAY = "169.254.1.1"
"""The router on every link; each host has one neighbour, since the kernel's table of them is small."""
_COMMANDS = {"ip": "iproute2", "nft": "nftables", "nsenter": "util-linux"}
"""The commands that a network needs, and the packages that have them."""


class NamespaceHost(Namespace):
    """One host: a namespace with an ``address``. ``link`` is the router's interface to it."""

    def __init__(self, number: int) -> None:
        super().__init__()
        self.address = f"10.77.{number // 250}.{number % 250}"
        self.link = f"host{number}"


class Direction(Protocol):
    """A function that returns a rule to drop packets to hosts (:func:`inbound`) or from them."""

    __name__: str

    def __call__(self, *hosts: NamespaceHost, percent: int = 100) -> str: ...


def inbound(*hosts: NamespaceHost, percent: int = 100) -> str:
    """Return the rule that drops this percentage of the packets to these hosts."""
    return f"oifname {_links(hosts)} {_dropped(percent)}"


def outbound(*hosts: NamespaceHost, percent: int = 100) -> str:
    """Return the rule that drops this percentage of the packets from these hosts."""
    return f"iifname {_links(hosts)} {_dropped(percent)}"


def between(some: Collection[NamespaceHost], others: Collection[NamespaceHost]) -> tuple[str, str]:
    """Return the rules that drop all packets from the first group to the second, and those that come back."""
    return (
        f"iifname {_links(some)} oifname {_links(others)} {_dropped(100)}",
        f"iifname {_links(others)} oifname {_links(some)} {_dropped(100)}",
    )


class Network:
    """A context manager for ``count`` hosts, each of which reaches all others.

    Its methods block for milliseconds, and raise RuntimeError with the message of a command that fails.
    Each host takes one of this process's file descriptors.
    """

    def __init__(self, count: int) -> None:
        self.hosts: list[NamespaceHost] = []
        self._count = count
        self._namespaces = ExitStack()

    def __enter__(self) -> Self:
        with ExitStack() as namespaces:
            self.router = namespaces.enter_context(closing(Namespace()))
            self.hosts = [
                namespaces.enter_context(closing(NamespaceHost(number)))
                for number in range(1, self._count + 1)
            ]
            self._connect()
            self.heal()
            self._namespaces = namespaces.pop_all()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._namespaces.close()

    def drop(self, *rules: str) -> None:
        """Drop the packets that these rules select, and no others, from now on."""
        chain = "\n".join(("type filter hook forward priority 0; policy accept;", *rules))
        table = f"table inet faults {{\nchain forward {{\n{chain}\n}}\n}}\n"
        # one transaction; the first line makes sure that there is something to delete
        text = "table inet faults {\n}\ndelete table inet faults\n" + table
        _run(self.router, "nft", "-f", "-", text=text)

    def heal(self) -> None:
        """Drop no more packets."""
        self.drop()

    def dropped(self) -> int:
        """Return the number of packets that the current rules have dropped."""
        listed = json.loads(_run(self.router, "nft", "-j", "list", "table", "inet", "faults"))
        rules = [item["rule"]["expr"] for item in listed["nftables"] if "rule" in item]
        return sum(int(term["counter"]["packets"]) for terms in rules for term in terms if "counter" in term)

    def _connect(self) -> None:
        with self.router.entered():
            Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        links = "".join(
            f"link add {host.link} type veth peer name eth0 netns {host.path}\n"
            f"address add {_GATEWAY}/32 dev {host.link}\n"
            f"link set {host.link} up\n"
            f"route add {host.address} dev {host.link}\n"
            for host in self.hosts
        )
        _run(self.router, "ip", "-batch", "-", text=links)
        for host in self.hosts:
            own = (
                f"link set lo up\n"
                f"link set eth0 up\n"
                f"address add {host.address}/32 dev eth0\n"
                f"route add {_GATEWAY} dev eth0\n"
                f"route add default via {_GATEWAY}\n"
            )
            _run(host, "ip", "-batch", "-", text=own)


def obstacle() -> str | None:
    """Return the reason why a :class:`Network` cannot be created here, or None if it can."""
    if not sys.platform.startswith("linux"):
        return f"network namespaces need Linux, and this is {sys.platform}; use a virtual machine"
    for command, package in _COMMANDS.items():
        if shutil.which(command) is None:
            return f"the command {command} is missing: install the package {package}"
    if os.geteuid() != 0:
        return "only root may make network namespaces"
    try:
        with Network(2) as network:
            one, other = network.hosts
            network.drop(*between([one], [other]), inbound(one, other, percent=1))
            network.dropped()
    except (RuntimeError, OSError) as error:
        return str(error)
    return None


def _links(hosts: Collection[NamespaceHost]) -> str:
    return "{ " + ", ".join(f'"{host.link}"' for host in hosts) + " }"


def _dropped(percent: int) -> str:
    chance = "" if percent == 100 else f"numgen random mod 100 < {percent} "
    return f"{chance}counter drop"


def _run(namespace: Namespace, *command: str, text: str = "") -> str:
    done = subprocess.run(
        namespace.command(*command), input=text, capture_output=True, text=True, check=False
    )
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(command)}: {done.stderr.strip() or f'status {done.returncode}'}")
    return done.stdout
