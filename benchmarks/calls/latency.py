"""Compare block.call with a bare grpc.aio unary call, and with casty, between two processes.

The systems take turns, each in a fresh pair of processes: two event loops that use grpc.aio in one process
wake each other, which would slow the bare call. casty takes part where it is installed.
"""

import argparse
import asyncio
import sys
from importlib.util import find_spec

from benchmarks.output import Result, record
from rapid._member.parsing import duration
from rapid._tools.agent.fleet import Fleet


async def measure(system: str, size: int, seconds: float) -> Result:
    command = (
        sys.executable,
        "-m",
        "benchmarks.calls.side",
        system,
        f"--size={size}",
        f"--seconds={seconds}",
    )
    async with Fleet() as fleet:
        server = await fleet.launch(command)
        await fleet.until(lambda: server.is_ready, 60, lambda: f"{system} does not listen")
        caller = await fleet.launch((*command, f"--call={server}"))
        await fleet.until(
            lambda: caller.events("figures"), 60 + 3 * seconds, lambda: f"{system} has no figures"
        )
        found = caller.events("figures")[0]
    values = {f"{name}_ms": found[name] / 1000 for name in ("median", "p99", "cpu")}
    return Result(
        "calls", system, 2, values | {"per_second": round(found["throughput"], -1)}, f"{size} bytes"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size", type=int, default=64, help="bytes in each direction (default: 64)")
    parser.add_argument("--seconds", type=duration, default=3.0, help="of each measurement (default: 3)")
    parser.add_argument("--rounds", type=int, default=5, help="the table has their medians (default: 5)")
    options = parser.parse_args()
    systems = ["grpc", "rapid"]
    if find_spec("casty") is None:
        print("without casty: install it to include it", file=sys.stderr)
    else:
        systems.append("casty")
    record(asyncio.run(measure(system, options.size, options.seconds)) for system in systems * options.rounds)


if __name__ == "__main__":
    main()
