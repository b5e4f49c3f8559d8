"""Windows refuses a connection only after 2 s. On Linux, each program gets a loopback that does the same."""

import json
import os
import shutil
import sys

import pytest

from rapid._base.system import name_system
from tests.support.processes import run_command

from .isolation import DELAY_REFUSALS, isolate

START = """
import asyncio, logging, sys, rapid
logging.basicConfig(stream=sys.stdout, format="%(message)s")
seeds = [f"127.0.0.1:{port}" for port in range(17401, 17405)]
"""


def run(*arguments, rules=""):
    command = [sys.executable, *arguments]
    if name_system() == "Windows":
        return run_command(*command, check=False)
    path = f"{os.environ['PATH']}:/usr/sbin"
    if not shutil.which("nft", path=path) or run_command(*isolate("true", []), check=False).returncode:
        pytest.skip("needs nft, and root or the right to create user namespaces")
    script = f'set -e; PATH="$PATH:/usr/sbin"; ip link set lo up; {DELAY_REFUSALS}{rules}\n"$@"'
    return run_command(*isolate(script, command), check=False)


def test_the_check_of_a_port_outwaits_the_refusals_of_all_addresses():
    program = """
import asyncio, time
from rapid._member.transport.tcp_check import tcp_listens
began = time.monotonic()
try:
    asyncio.run(tcp_listens(["127.0.0.1", "127.0.0.2"], 17401))
except ConnectionRefusedError:
    print(time.monotonic() - began)
"""
    assert float(run("-c", program).stdout) > 1.5  # the imitation is in effect


def test_the_status_of_a_closed_port_blames_no_host():
    report = json.loads(run("-m", "rapid", "status", "127.0.0.1:17401", "--json").stdout)
    assert report["members"][0]["failure"] == "refused"
    assert report["findings"][0]["remedy"].startswith("No process listens there")


@pytest.mark.slow
@pytest.mark.parametrize("is_one_silent", [False, pytest.param(True, marks=pytest.mark.linux)])
def test_a_first_seed_warns_only_of_seeds_that_never_refuse(is_one_silent):
    program = """
async def main():
    async with rapid.Cluster(seeds[0], seeds=seeds[:3], bootstrap_expect=1):
        await asyncio.sleep(4)
    print("founded")
asyncio.run(main())
"""
    drop = "nft add rule inet slow_refusal output tcp dport 17402 drop"
    lines = run("-c", START + program, rules=drop * is_one_silent).stdout.splitlines()
    assert lines.pop() == "founded"
    warnings = [line for line in lines if "silent seeds" in line]
    assert [("17402" in line, "17403" in line) for line in warnings] == [(True, False)] * is_one_silent


@pytest.mark.slow
def test_half_of_the_seeds_found_a_cluster_if_the_others_refuse():
    program = """
async def join(address):
    async with rapid.Cluster(address, seeds=seeds, bootstrap_expect=2) as cluster:
        print((await cluster.wait_for(2)).size)
        await both.wait()
async def main():
    await asyncio.gather(*map(join, seeds[:2]))
both = asyncio.Barrier(2)
asyncio.run(main())
"""
    done = run("-c", START + program)
    assert done.stdout.splitlines().count("2") == 2, done.stdout + done.stderr
