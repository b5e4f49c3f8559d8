"""Compare publish of rapid.messages with Redis pub/sub through redis-py. Needs redis and redis-server.

One process publishes, and each listener is a process of its own. The systems take turns.
"""

import argparse
import asyncio
import json
import shutil
import socket
import statistics
import sys
import tempfile
from contextlib import AsyncExitStack

from benchmarks.output import Result, record

SYSTEMS = ("redis", "redis-pipelined", "rapid")


async def start(stack: AsyncExitStack, *command: object) -> asyncio.subprocess.Process:
    process = await asyncio.create_subprocess_exec(
        *map(str, command), stdout=asyncio.subprocess.PIPE, limit=1 << 24
    )
    stack.push_async_callback(process.wait)
    stack.callback(lambda: process.kill() if process.returncode is None else None)
    return process


async def read(process: asyncio.subprocess.Process) -> bytes:
    assert process.stdout is not None
    if not (line := await asyncio.wait_for(process.stdout.readline(), 600)):
        raise SystemExit("a process has ended without its figures")
    return line


async def measure(system: str, listeners: int, options: argparse.Namespace) -> dict[str, float]:
    async with AsyncExitStack() as stack:
        where = stack.enter_context(tempfile.TemporaryDirectory())
        if system != "rapid":
            with socket.create_server(("127.0.0.1", 0)) as trial:
                where = str(trial.getsockname()[1])
            server = await start(stack, "redis-server", "--bind", "127.0.0.1", "--port", where, "--save", "")
            while b"Ready to accept" not in await read(server):
                pass
        command = (sys.executable, "-m", "benchmarks.calls.publish_side", system, where)
        sides = [await start(stack, *command) for _ in range(listeners)]
        for side in sides:
            await read(side)
        await start(stack, *command, listeners, options.paced, options.burst, options.size)
        found = [json.loads(await read(side)) for side in sides]
    if any(one["count"] != options.burst for one in found):
        raise SystemExit(f"{system} has lost messages")
    latencies = [latency * 1000 for one in found for latency in one["latencies"]]
    return {
        "median_ms": statistics.median(latencies),
        "p99_ms": statistics.quantiles(latencies, n=100)[-1],
        "per_second": options.burst / max(one["seconds"] for one in found),
        "listener_cpu_ms": statistics.mean(one["cpu"] for one in found) / options.paced * 1000,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--listeners", type=int, nargs="+", default=[4, 30], help="(default: 4 30)")
    parser.add_argument("--size", type=int, default=64, help="bytes of a message (default: 64)")
    parser.add_argument("--paced", type=int, default=300, help="messages for the latency (default: 300)")
    parser.add_argument(
        "--burst", type=int, default=20_000, help="messages for the throughput (default: 20000)"
    )
    parser.add_argument("--rounds", type=int, default=3, help="the table has their medians (default: 3)")
    options = parser.parse_args()
    if shutil.which("redis-server") is None:
        parser.error("redis-server is not on the PATH")
    record(
        Result("publish", system, listeners, asyncio.run(measure(system, listeners, options)))
        for listeners in options.listeners
        for system in SYSTEMS * options.rounds
    )


if __name__ == "__main__":
    main()
