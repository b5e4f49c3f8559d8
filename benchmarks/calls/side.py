"""One process of a comparison: it serves, or it calls the one that serves and reports the figures."""

import argparse
import asyncio
import statistics
import time
from importlib import import_module

from benchmarks.calls.systems import Call
from benchmarks.peers.contract import exit_with_stdin, report

IN_FLIGHT = 64


async def time_calls(call: Call, payload: bytes, seconds: float) -> list[float]:
    """Call again and again, one call at a time, and return the latencies."""
    latencies, end = [], time.perf_counter() + seconds
    while (began := time.perf_counter()) < end:
        response = await call(payload)
        latencies.append(time.perf_counter() - began)
        if response != payload:
            raise RuntimeError("the response differs from the request")
    return latencies


async def measure(call: Call, payload: bytes, seconds: float) -> None:
    await call(payload)  # waits for the connection, and for the owner's first lease
    await time_calls(call, payload, seconds / 4)
    cpu = time.process_time()
    latencies = await time_calls(call, payload, seconds)
    cpu, began = time.process_time() - cpu, time.perf_counter()
    together = await asyncio.gather(*(time_calls(call, payload, seconds) for _ in range(IN_FLIGHT)))
    report(
        "figures",
        median=statistics.median(latencies) * 1e6,
        p99=sorted(latencies)[len(latencies) * 99 // 100] * 1e6,
        cpu=cpu / len(latencies) * 1e6,
        throughput=sum(map(len, together)) / (time.perf_counter() - began),
    )


async def run(options: argparse.Namespace) -> None:
    module = import_module(f"benchmarks.calls.{'casty_system' if options.system == 'casty' else 'systems'}")
    if options.call is None:
        async with getattr(module, f"serve_{options.system}")() as address:
            report("listening", endpoint=address)
            await asyncio.Future()
    async with getattr(module, f"call_{options.system}")(options.call) as call:
        await measure(call, bytes(options.size), options.seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("system")
    parser.add_argument("--call", metavar="HOST:PORT")
    parser.add_argument("--size", type=int, default=64)
    parser.add_argument("--seconds", type=float, default=5.0)
    exit_with_stdin()
    asyncio.run(run(parser.parse_args()))


if __name__ == "__main__":
    main()
