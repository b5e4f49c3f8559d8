"""A process with the streams of a member, and nothing of the library: ``process.py PROBE KEEPALIVE``.

It prints its port, and reads the ports of its subjects. Then it sends each of them a message every ``PROBE``
seconds, and answers theirs. gRPC pings a connection that was silent for ``KEEPALIVE`` seconds.
"""

import asyncio
import random
import sys
from typing import Any

import google.protobuf.message_factory  # noqa: F401 - any program with messages loads it
import grpc.aio

MESSAGE = bytes(54)
"""As large as a probe."""
OPTIONS = [
    ("grpc.enable_channelz", 0),
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.http2.max_pings_without_data", 0),
]


async def answer(_: object, context: Any) -> None:
    while (message := await context.read()) is not grpc.aio.EOF:
        await context.write(message)


async def probe(port: str, phase: float, interval: float, keepalive: float) -> None:
    options = [*OPTIONS, ("grpc.keepalive_time_ms", int(1000 * keepalive))]
    async with grpc.aio.insecure_channel(f"ipv4:127.0.0.1:{port}", options) as channel:
        call = channel.stream_stream("/floor/Exchange")()
        while True:
            await call.write(MESSAGE)
            await call.read()
            # all subjects at the same moment, as a member probes them
            await asyncio.sleep((phase - asyncio.get_running_loop().time()) % interval)


async def main(interval: float, keepalive: float) -> None:
    methods = {"Exchange": grpc.stream_stream_rpc_method_handler(answer)}
    server = grpc.aio.server(
        handlers=[grpc.method_handlers_generic_handler("floor", methods)], options=OPTIONS
    )
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    print(port, flush=True)
    subjects, phase = sys.stdin.readline().split(), random.uniform(0, interval)
    await asyncio.gather(*(probe(subject, phase, interval, keepalive) for subject in subjects))


if __name__ == "__main__":
    asyncio.run(main(*map(float, sys.argv[1:])))
