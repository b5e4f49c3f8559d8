"""An operator finds each cause with one command, in real processes that run no agent.

The command runs on a host of its own, and gets the address of one member. With ``-s`` its output is printed.
"""

import json
import os
import re
import secrets
import signal
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from rapid._tools.bench.network import Network, between
from tests.support.processes import run_command, started
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.network, pytest.mark.timeout(400)]

SERVICE = Path(__file__).with_name("service.py")
WITHIN = 120.0


class Site:
    """Four hosts for the service, numbered from 0, and the operator's."""

    def __init__(self, stack, folder):
        self.network = stack.enter_context(Network(5))
        *self.hosts, self._operator = self.network.hosts
        self.at = [f"{host.address}:7400" for host in self.hosts]
        self.processes = {}
        self._stack, self._folder = stack, folder
        self._environment = os.environ | {"RAPID_SECRET": secrets.token_hex(32), "RAPID_ADMIN_TOKEN": "key"}

    def start(self, number, **options):
        options = {"listen": self.at[number], "seeds": self.at[:1], "bootstrap_expect": 1, **options}
        command = self.hosts[number].command(sys.executable, str(SERVICE), json.dumps(options))
        with (self._folder / str(number)).open("a") as errors:
            process = started(*command, stderr=errors, env=self._environment)
            self.processes[number] = self._stack.enter_context(process)

    def form(self, count):
        """Start a cluster, and wait until all its members work."""
        for number in range(count):
            self.start(number)
        self.expect(0, rf"healthy: .* Members: {count},", "grantor of locks($|[^ ]| [^(])")

    def rapid(self, *arguments):
        return self.python("-m", "rapid", *arguments)

    def python(self, *arguments):
        command = self._operator.command(sys.executable, *arguments)
        done = run_command(*command, check=False, env=self._environment)
        return done.returncode, done.stdout + done.stderr

    def expect(self, status, *patterns, asking=0, options=()):
        """Repeat the command until it has this exit status, and prints all patterns. Return its output."""
        last = [None, ""]

        def is_found():
            last[:] = self.rapid("status", self.at[asking], *options)
            return last[0] == status and all(re.search(one, last[1], re.MULTILINE) for one in patterns)

        wait_until(is_found, lambda: f"status {last[0]}:\n{last[1]}", within=WITHIN, every=1.0)
        print(f"\n$ rapid status {self.at[asking]}\n{last[1]}")
        return last[1]

    def printed(self, number, event):
        """Wait for a line of this event on standard error, and return all such lines."""
        file = self._folder / str(number)
        wait_until(lambda: event in file.read_text(), file.read_text, within=WITHIN)
        print(f"{self.at[number]} has printed:\n{file.read_text()}")
        return [line for line in file.read_text().splitlines() if line.startswith(event)]


@pytest.fixture
def site(rights, tmp_path):
    with ExitStack() as stack:
        yield Site(stack, tmp_path)


def test_a_firewall_in_one_direction(site):
    site.form(4)
    site.network.drop(f"iifname {site.hosts[1].link} oifname {site.hosts[2].link} tcp dport 7400 drop")
    link = f"{site.at[1]} cannot connect to {site.at[2]}"
    said = site.expect(1, f"PROBLEM: {link} .*The other direction works")
    assert said.count("cannot connect") == 1
    site.network.heal()
    site.expect(0, "Members: 4")


def test_a_wrong_advertised_address(site):
    site.form(2)
    site.start(2, advertise="10.77.0.99:7400")
    site.expect(1, f"It connects from {site.hosts[2].address}, but advertises 10.77.0.99:7400", "`advertise`")
    [line] = site.printed(2, "joining takes long")
    assert "check `advertise`" in line
    assert "refused it" in site.rapid("why", "10.77.0.99:7400", "--admin", f"{site.hosts[1].address}:7480")[1]


def test_a_lost_quorum_and_its_repair(site):
    site.form(4)
    for number in (2, 3):
        site.processes[number].send_signal(signal.SIGSTOP)  # so that neither helps to remove the other
    for number in (2, 3):
        site.processes[number].kill()
    said = site.expect(1, f"PROBLEM: The quorum .* is lost .*Missing: {site.at[2]}, {site.at[3]}")
    [line] = site.printed(0, "quorum lost")
    assert f"{site.at[2]} (connection refused)" in line
    [advised] = re.findall(r"run 'rapid (force-new-cluster [^']+)'", said)
    assert site.rapid(*advised.split(), "--yes")[0] == 0
    said = site.expect(0, "Members: 2", r"orders \d+/12(;|$)")
    assert "quorum" not in said


def test_two_clusters(site):
    site.network.drop(*between(site.hosts[:2], site.hosts[2:]))
    for number in range(4):
        site.start(number, seeds=[site.at[number & 2], site.at[~number & 2]])
    site.expect(1, rf"PROBLEM: There are 2 clusters: (?=.*{site.at[1]})(?=.*{site.at[3]})", asking=1)
    time.sleep(15)  # a member that has just joined moves by itself
    site.network.heal()
    site.expect(1, "ranks higher, so the others do no exclusive work", "not ready", asking=1)
    assert [len(site.printed(number, "another cluster")) for number in (0, 2)] == [1, 1]


FLOOD = """
import asyncio, itertools, sys, time, grpc, rapid
from collections import Counter
from rapid._member.transport.tls.credentials import Credentials

credentials = Credentials(rapid.TLS.from_environment(), Counter())

async def flood(number, until):
    sent = itertools.count()
    options = [*credentials.options, ("grpc.use_local_subchannel_pool", 1)]
    async with grpc.aio.secure_channel(sys.argv[1], credentials.channel(), options) as channel:
        while next(sent) < 50 or time.monotonic() < until:  # a busy machine needs longer
            # a third never waits for the answer, and the bodies are junk
            ask = channel.unary_unary("/rapid.v1.Status/Ask")
            await ask(bytes(number * 999), timeout=(5, 5, 0.02)[number % 3]).code()

async def main():
    await asyncio.gather(*(flood(number, time.monotonic() + 15) for number in range(60)))

asyncio.run(main())
"""


def test_a_flood_of_requests_changes_no_view_and_interrupts_no_work(site):
    site.form(3)

    def read():
        return [row["status"] for row in json.loads(site.rapid("status", site.at[1], "--json")[1])["members"]]

    before = read()
    assert site.python("-c", FLOOD, site.at[0]) == (0, "")
    after = read()
    assert [row["digest"] for row in after] == [row["digest"] for row in before]
    assert all(row["ready"] for row in after)
    lapses = [[row["counters"].get("lease_lapses", 0) for row in rows] for rows in (before, after)]
    assert lapses[0] == lapses[1]
    counters = after[0]["counters"]
    print(f"answered {counters['status_requests']}, refused {counters['rejected:status']}")
    assert counters["rejected:status"] > 1000
