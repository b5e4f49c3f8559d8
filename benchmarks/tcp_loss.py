"""Compares the simulator's TCP links with the kernel's: how long round trips take when packets are lost.

Run ``unshare -n python -m benchmarks.tcp_loss`` as root, with iproute2 and nftables. It takes a minute.
"""

import asyncio
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from math import inf

from rapid.overlay.member import Endpoint
from rapid.simulation import ANY, Link, World

LOSSES = (10, 20, 30)
"""Per cent of the packets, in each direction."""
LIMITS = (0.1, 0.3, 0.6, 2.0, 5.0)
"""Seconds. The table has the share of the round trips that took longer than each."""
CONNECTIONS, SECONDS, PORT = 100, 60, 20000
STAMP = struct.Struct("d")


def share_slower(times: Sequence[float]) -> list[float]:
    return [sum(seconds > limit for seconds in times) / len(times) for limit in LIMITS]


def simulate(loss: float, connections: int = CONNECTIONS) -> list[float]:
    """Return the round-trip times of one request per second on each simulated connection."""
    world, times = World(1), list[float]()
    world.start([world.add(Endpoint(f"m{number}", 1), seeds=[]) for number in range(2 * connections)])
    world.link(ANY, ANY, Link(loss=loss, tcp=True))
    processes = world.live

    def ask(client: int) -> None:
        here, there, index, began = processes[client], processes[client + 1], len(times), world.now
        times.append(inf)

        def finish() -> None:
            times[index] = world.now - began

        world.network.stream(here, there.host, partial(world.network.stream, there, here.host, finish))

    for second in range(SECONDS):
        for client in range(0, 2 * connections, 2):
            world.after(second, partial(ask, client))
    world.run(SECONDS + LIMITS[-1])
    return times


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(asyncio.CancelledError):  # the run ends with open connections
        while data := await reader.read(4096):
            writer.write(data)


async def measure(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> list[float]:
    """Return the round-trip times of one request per second on a real connection."""
    times: list[float] = []

    async def read() -> None:
        while True:
            (sent,) = STAMP.unpack(await reader.readexactly(STAMP.size))
            times.append(time.monotonic() - sent)

    reading = asyncio.create_task(read())
    for _ in range(SECONDS):
        writer.write(STAMP.pack(time.monotonic()))
        await asyncio.sleep(1)
    await asyncio.sleep(LIMITS[-1])
    reading.cancel()
    return times + [inf] * (SECONDS - len(times))


async def main() -> None:
    if [name for _, name in socket.if_nameindex() if name.startswith(("e", "w"))]:
        sys.exit("this changes the firewall: run it in a network namespace of its own, with unshare -n")
    await asyncio.to_thread(subprocess.run, ["ip", "link", "set", "lo", "up"], check=True)
    servers = [await asyncio.start_server(echo, "127.0.0.1", PORT + loss) for loss in LOSSES]
    streams = [
        [await asyncio.open_connection("127.0.0.1", PORT + loss) for _ in range(CONNECTIONS)]
        for loss in LOSSES
    ]
    rules = "".join(
        f"tcp {end} {PORT + loss} numgen random mod 100 < {loss} drop; "
        for loss in LOSSES
        for end in ("sport", "dport")
    )
    table = f"table ip loss {{ chain input {{ type filter hook input priority 0; {rules} }}; }}"
    await asyncio.to_thread(subprocess.run, ["nft", "-f", "-"], input=table, text=True, check=True)
    groups = await asyncio.gather(*(asyncio.gather(*(measure(*one) for one in group)) for group in streams))
    print("loss", "", *(f"> {limit} s" for limit in LIMITS), sep="\t")
    for loss, group in zip(LOSSES, groups, strict=True):
        real = [seconds for times in group for seconds in times]
        for name, times in (("real", real), ("model", simulate(loss / 100))):
            print(f"{loss} %", name, *(f"{share:.1%}" for share in share_slower(times)), sep="\t")
    for server in servers:
        server.close()


if __name__ == "__main__":
    asyncio.run(main())
