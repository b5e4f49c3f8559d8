"""Generates HTTP requests at a constant rate, whether or not earlier ones have finished.

Each request has its own connection. Prints one JSON object with each request's start (Unix time), duration
and status, which is 0 if there was no response.
"""

import argparse
import asyncio
import time

from benchmarks.peers.contract import exit_with_stdin, report

PATIENCE = 5.0
"""Seconds after which a request has failed."""


async def visit(host: str, port: int) -> int:
    """Send a request and return its status, or 0 without a response."""
    try:
        async with asyncio.timeout(PATIENCE):
            reader, writer = await asyncio.open_connection(host, port)
            try:
                writer.write(b"GET / HTTP/1.0\r\n\r\n")
                answer = await reader.read()
            finally:
                writer.close()
        return int(answer.split(b" ", 2)[1])
    except OSError, IndexError:
        return 0


async def load(address: str, rate: float, seconds: float) -> list[tuple[float, float, int]]:
    """Send all requests, and return their results in order of completion."""
    host, _, port = address.rpartition(":")
    done: list[tuple[float, float, int]] = []

    async def one() -> None:
        begun = time.time()
        status = await visit(host, int(port))
        done.append((round(begun, 4), round(time.time() - begun, 4), status))

    begin = time.monotonic()
    async with asyncio.TaskGroup() as tasks:
        for number in range(int(rate * seconds)):
            await asyncio.sleep(begin + number / rate - time.monotonic())
            tasks.create_task(one())
    return done


def main() -> None:
    options = argparse.ArgumentParser(description="A constant load of HTTP requests.")
    options.add_argument("--http", required=True, metavar="HOST:PORT")
    options.add_argument("--rate", type=float, required=True)
    options.add_argument("--seconds", type=float, required=True)
    chosen = options.parse_args()
    exit_with_stdin()
    done = asyncio.run(load(chosen.http, chosen.rate, chosen.seconds))
    report("load", done=done)


if __name__ == "__main__":
    main()
