"""``advertise="auto"`` on a host with two networks, in a network namespace of its own."""

import json
import subprocess
import sys

import pytest

from tests.real.platforms.isolation import unshare
from tests.support.processes import run_command

NETWORKS = """
ip link set lo up
ip link add one type veth peer name two
ip addr add 10.1.0.1/24 dev one && ip addr add fd01::1/64 dev one nodad && ip link set one up
ip addr add 10.2.0.1/24 dev two && ip link set two up
# the system prefers the temporary address that it creates beside fd02::1
echo 0 > /proc/sys/net/ipv6/conf/two/accept_dad && echo 2 > /proc/sys/net/ipv6/conf/two/use_tempaddr
ip addr add fd02::1/64 dev two mngtmpaddr nodad
timeout 20 sh -c 'until ip addr show dev two temporary -tentative | grep -q fd02; do sleep 0.02; done'
"""
PROGRAM = """
import asyncio, json, socket, sys
import rapid
from structlog.testing import capture_logs

NAMES = {"me": ["127.0.1.1"], "peer": ["10.2.0.9"], "both": ["fd01::9", "10.1.0.9"], "box": ["10.2.0.1"]}
real = socket.getaddrinfo
def resolve(host, port, *args, **options):
    if host == "unknown":
        raise socket.gaierror(-2, "Name or service not known")
    return [each for one in NAMES.get(host, [host]) for each in real(one, port, *args, **options)]
socket.getaddrinfo, socket.gethostname = resolve, lambda: "box"

async def detect(listen, seeds):
    answers = iter([[], ["10.1.0.9:1"]])
    async def late():
        return next(answers)
    settings = rapid.Settings.local(join_timeout=20 if seeds == "late" else 1)
    seeds = late if seeds == "late" else seeds
    options = {"seeds": seeds, "bootstrap_expect": 1, "settings": settings, "tls": False}
    cluster = rapid.Cluster(listen, advertise="auto", **options)
    try:
        return (await cluster.bind()).host
    except rapid.BindError as error:
        return str(error)
    finally:
        await cluster.close()

async def join(listen, seed):
    async with rapid.Cluster(listen, advertise="auto", seeds=[seed], tls=False):
        async with rapid.Cluster("0.0.0.0:0", advertise="auto", seeds=[seed], tls=False) as second:
            return [member.endpoint.host for member in second.view.members]

async def main():
    with capture_logs() as logs:
        found = await asyncio.gather(*(detect(*case) for case in json.loads(sys.argv[1])))
        joined = await join("[::]:7400", "[fd01::1]:7400")
    logged = [each["local"] for each in logs if each["event"] == "the advertised address was detected"]
    print(json.dumps([found, joined, logged]))

asyncio.run(main())
"""
CASES = [
    ("0.0.0.0:0", ["10.1.0.9:1"], "10.1.0.1"),
    ("0.0.0.0:0", ["10.2.0.9:1"], "10.2.0.1"),
    ("[::]:0", ["[fd01::9]:1"], "fd01::1"),
    ("[::]:0", ["[fd02::9]:1"], "fd02::1"),
    ("0.0.0.0:0", ["both:1"], "10.1.0.1"),
    ("[::]:0", ["both:1"], "fd01::1"),
    ("0.0.0.0:0", ["127.0.0.1:1", "me:1", "unknown:1", "10.9.0.9:1", "peer:1"], "10.2.0.1"),
    ("0.0.0.0:0", ["127.0.0.1:1"], "127.0.0.1"),
    ("10.2.0.1:0", ["10.1.0.9:1"], "10.2.0.1"),
    ("0.0.0.0:0", [], "10.2.0.1"),
    ("0.0.0.0:0", "late", "10.1.0.1"),
    ("127.0.0.1:0", ["10.1.0.9:1"], "the seed 10.1.0.9:1 cannot reach"),
    ("0.0.0.0:0", ["127.0.0.1:1", "10.9.0.9:1"], "no seed resolves"),
    ("0.0.0.0:0", ["me:1"], "no seed resolves"),
]


@pytest.mark.slow
def test_the_address_that_routes_to_the_seeds_is_advertised():
    namespace = unshare("-n", "sh", "-ec")
    try:
        run_command(*namespace, NETWORKS, text=False)
    except OSError, subprocess.CalledProcessError:
        pytest.skip("needs unshare, ip, user namespaces and IPv6")
    cases = json.dumps([case[:2] for case in CASES])
    done = run_command(
        *namespace, NETWORKS + 'exec "$@"', "sh", sys.executable, "-c", PROGRAM, cases, check=False
    )
    assert done.returncode == 0, done.stderr
    found, joined, logged = json.loads(done.stdout)
    for (listen, seeds, expected), result in zip(CASES, found, strict=True):
        assert expected in result if " " in expected else expected == result, (listen, seeds)
    assert joined == ["fd01::1", "fd01::1"]
    assert "[fd01::1]:7400" in logged
