"""Three hosts as Debian sets them up, each with a network, a host name and a hosts file of its own.

Run it as ``unshare -rn python -m tests.virtual.fixed_hosts.debian``. It prints the outcome of each
configuration on each host as JSON. The hosts file is mounted only in each host's private mount namespace.
"""

import asyncio
import json
import logging
import subprocess
import sys
import tempfile
from contextlib import AsyncExitStack, ExitStack

NUMBERS = (1, 2, 3)
NAMES = [f"node{number}" for number in NUMBERS]
AUTO = {"advertise": "auto"}
LINK = "ip link add port{0} type veth peer name eth0 netns {1}; ip link set port{0} up master hub"
SETUP = """echo; read line; hostname node{0}; mount --bind {1} /etc/hosts; ip link set lo up
ip addr add 10.9.0.{0}/24 dev eth0; ip link set eth0 up; exec "$@" """


def configurations(number):
    """Return the host to listen on, the seeds' hosts and the options of each configuration."""
    name, address = f"node{number}", f"10.9.0.{number}"
    return {
        "addresses": (address, [f"10.9.0.{one}" for one in NUMBERS], {}),
        "listen by address": (address, NAMES, {}),
        "listen by name": (name, NAMES, {}),
        "advertise the name": ("0.0.0.0", NAMES, {"advertise": name}),
        "auto": ("0.0.0.0", NAMES, AUTO),
        "auto with one seed": ("0.0.0.0", NAMES[:1], AUTO),
        "full names": (address, [f"{one}.example.org" for one in NAMES], {}),
        "elected": ("0.0.0.0", NAMES, {**AUTO, "bootstrap_expect": 2}),
        "elected by the others": (address, [one for one in NAMES if one != name], {"bootstrap_expect": 2}),
        "one advertised address": ("0.0.0.0", NAMES, {"advertise": "172.17.0.2"}),
    }


async def run_host(number):
    import rapid

    warnings, handler = [], logging.Handler(logging.WARNING)
    handler.emit = lambda record: warnings.append(record.getMessage())
    logging.getLogger("rapid").addHandler(handler)

    async def attempt(port, title, host, seeds, options):
        fails = title in ("listen by name", "one advertised address")
        options = {
            key: f"{value}:{port}" if key == "advertise" and value != "auto" else value
            for key, value in options.items()
        }
        settings = rapid.Settings.lan(join_timeout=6 if fails else 60)
        seeds = [f"{seed}:{port}" for seed in seeds]
        member = rapid.Cluster(f"{host}:{port}", seeds=seeds, settings=settings, tls=False, **options)
        try:
            await members.enter_async_context(member)
            view = member.view if fails else await member.wait_for(3, timeout=60)
            outcome = {
                "cluster": view.cluster_id,
                "endpoint": member.endpoint.host,
                "reason": member.status.reason,
            }
        except rapid.RapidError as error:
            outcome = {"error": str(error)}
        return title, {**outcome, "log": [line for line in warnings if f":{port}" in line]}

    async with AsyncExitStack() as members:
        print(flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        listed = enumerate(configurations(number).items(), 7400)
        outcomes = await asyncio.gather(*(attempt(port, title, *rest) for port, (title, rest) in listed))
        print(json.dumps(dict(outcomes)), flush=True)
        await asyncio.to_thread(sys.stdin.readline)


def start_host(number, stack):
    lines = ["127.0.0.1 localhost"]
    lines += [
        f"{'127.0.1.1' if one == number else f'10.9.0.{one}'} node{one}.example.org node{one}"
        for one in NUMBERS
    ]
    hosts = stack.enter_context(tempfile.NamedTemporaryFile("w"))  # noqa: SIM115 - the stack closes it
    print(*lines, sep="\n", file=hosts, flush=True)
    command = ["unshare", "-nmu", "sh", "-ec", SETUP.format(number, hosts.name), "-"]
    command += [sys.executable, "-m", __spec__.name, str(number)]
    host = stack.enter_context(
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    )
    stack.callback(host.kill)
    host.stdout.readline()  # its namespaces exist
    subprocess.run(["sh", "-ec", LINK.format(number, host.pid)], check=True)
    print(file=host.stdin, flush=True)
    return host


def main():
    subprocess.run(["sh", "-ec", "ip link add hub type bridge; ip link set hub up"], check=True)
    with ExitStack() as stack:
        hosts = [start_host(number, stack) for number in NUMBERS]
        for host in hosts:
            host.stdout.readline()  # it has imported the library
        for host in hosts:
            print(file=host.stdin, flush=True)
        print(json.dumps([json.loads(host.stdout.readline()) for host in hosts]))


if __name__ == "__main__":
    asyncio.run(run_host(int(sys.argv[1]))) if sys.argv[1:] else main()
