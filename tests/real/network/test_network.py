"""The network drops exactly the packets that it should, and leaves nothing behind."""

import select
import socket
import subprocess
import sys
from contextlib import closing

import pytest

from rapid._tools.bench.namespaces import Namespace
from rapid._tools.bench.network import NamespaceHost, Network, between, inbound
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("rights")]

KILLED = """
import subprocess, sys, time
from rapid._tools.bench.network import Network

with Network(2) as network:
    peer = ["type", "veth", "peer", "name", "witness", "netns", sys.argv[1]]
    subprocess.run(network.hosts[0].command("ip", "link", "add", "far", *peer), check=True)
    print("linked", flush=True)
    time.sleep(60)
"""


def received(sender: NamespaceHost, receiver: NamespaceHost) -> bool:
    with receiver.entered():
        inbox = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with sender.entered():
        outbox = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with inbox, outbox:
        inbox.bind((receiver.address, 0))
        outbox.sendto(b"", inbox.getsockname())
        # between namespaces a datagram is there before sendto() returns
        return bool(select.select([inbox], [], [], 0)[0])


def test_a_partition_separates_two_groups() -> None:
    with Network(4) as network:
        a, b, c, d = network.hosts
        network.drop(*between([a, b], [c, d]))
        reached = [(x, y) for x in network.hosts for y in network.hosts if x != y and received(x, y)]
        assert reached == [(a, b), (b, a), (c, d), (d, c)]
        assert network.dropped() == 8


def test_an_invalid_rule_raises_an_error_and_changes_nothing() -> None:
    with Network(2) as network:
        one, struck = network.hosts
        network.drop(inbound(struck))
        with pytest.raises(RuntimeError, match="syntax error"):
            network.drop("nonsense")
        assert not received(one, struck)


def links(namespace: Namespace) -> set[str]:
    """The names of its network interfaces."""
    with namespace.entered():
        return {name for _, name in socket.if_nameindex()}


def until_gone(name: str, namespace: Namespace) -> None:
    """The kernel removes a namespace soon after its end, and the other ends of its links with it."""
    wait_until(lambda: name not in links(namespace), f"{name} is still there", within=10)


def test_nothing_is_left_after_an_error() -> None:
    with closing(Namespace()) as witness:

        def fail() -> None:
            with Network(2) as network:
                peer = ["type", "veth", "peer", "name", "witness", "netns", witness.path]
                subprocess.run(network.hosts[0].command("ip", "link", "add", "far", *peer), check=True)
                assert "witness" in links(witness)
                raise ZeroDivisionError

        with pytest.raises(ZeroDivisionError):
            fail()
        until_gone("witness", witness)


def test_nothing_is_left_by_a_killed_process(pytestconfig: pytest.Config) -> None:
    with closing(Namespace()) as witness:
        command = [sys.executable, "-c", KILLED, witness.path]
        with subprocess.Popen(command, cwd=pytestconfig.rootpath, stdout=subprocess.PIPE) as process:
            assert process.stdout is not None
            assert process.stdout.readline() == b"linked\n"
            assert "witness" in links(witness)
            process.kill()
        until_gone("witness", witness)


def test_a_process_on_a_host_is_the_one_that_was_started() -> None:
    with Network(1) as network:
        program = "import os, socket; print(os.getpid(), [name for _, name in socket.if_nameindex()])"
        command = network.hosts[0].command(sys.executable, "-c", program)
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            printed, _ = process.communicate()
        assert printed == f"{process.pid} ['lo', 'eth0']\n"
