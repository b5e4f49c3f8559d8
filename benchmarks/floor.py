"""Measure the least time that an encrypted start takes on grpcio: ``python -m benchmarks.floor``. Linux only.

Each process opens one stream to a running seed, and gets the list of all processes when the last has asked.
Nobody elects the seed, probes a joiner or agrees on the list. As in ``rapid bench``, the processes run before
the clock starts, and have the certificates of a shared secret.
"""

import argparse
import asyncio
import gc
import multiprocessing
import os
import sys
import time
from collections.abc import AsyncIterator, Sequence
from multiprocessing.queues import Queue
from multiprocessing.synchronize import Barrier
from typing import NamedTuple

import grpc

from benchmarks.output import Result, record
from benchmarks.paper.plan import FLOOR
from rapid._member.transport.tls.derivation import derive_certificates
from rapid._member.transport.tls.secret import SERVER_NAME
from rapid._tools.bench.addresses import free_addresses

LIMIT = 60
"""The seconds after which a run fails."""


class Start(NamedTuple):
    """The shared data of one run. All processes pass ``barrier`` when ready, and again at the end."""

    seed: str
    members: int
    authority: bytes
    certificate: bytes
    key: bytes
    barrier: Barrier
    times: Queue[tuple[float, float]]
    """When each joiner was released, and when it had the list."""


async def _serve(start: Start) -> None:
    names, complete = [start.seed.encode()], asyncio.Event()

    async def answer(requests: AsyncIterator[bytes], context: object) -> AsyncIterator[bytes]:
        async for name in requests:
            names.append(name)
            if len(names) == start.members:
                complete.set()
            await complete.wait()
            yield b",".join(names)

    server, methods = grpc.aio.server(), {"Join": grpc.stream_stream_rpc_method_handler(answer)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Floor", methods)])
    credentials = grpc.ssl_server_credentials([(start.key, start.certificate)], start.authority, True)
    server.add_secure_port(start.seed, credentials)
    await server.start()
    for _ in range(2):
        await asyncio.to_thread(start.barrier.wait)
    await server.stop(0)


async def _join(start: Start) -> None:
    server = grpc.aio.server()  # a member has started gRPC too
    await server.start()
    start.barrier.wait()
    released = time.monotonic()
    credentials = grpc.ssl_channel_credentials(start.authority, start.key, start.certificate)
    options = [("grpc.ssl_target_name_override", SERVER_NAME)]
    async with grpc.aio.secure_channel(f"ipv4:{start.seed}", credentials, options) as channel:
        call: grpc.aio.StreamStreamCall[bytes, bytes] = channel.stream_stream("/Floor/Join")()
        await call.write(str(os.getpid()).encode())
        names = await call.read()
        assert isinstance(names, bytes), "the seed answers"
        assert names.count(b",") + 1 == start.members, "it lists all"
        start.times.put((released, time.monotonic()))
        start.barrier.wait()  # an early exit would take the CPU from the others
    await server.stop(0)


def _run_process(start: Start, number: int) -> None:
    asyncio.run(_join(start) if number else _serve(start))


def measure(members: int) -> Result:
    """Return the seconds from the release until the last process has the list."""
    if sys.platform == "win32":
        raise SystemExit("this benchmark needs fork()")
    forks, (seed,) = multiprocessing.get_context("fork"), free_addresses(1)
    secret = os.urandom(32).hex().encode()
    start = Start(
        seed, members, *derive_certificates([secret]), forks.Barrier(members, None, LIMIT), forks.Queue()
    )
    gc.freeze()  # or each collector would copy the shared pages
    processes = [forks.Process(target=_run_process, args=(start, n), daemon=True) for n in range(members)]
    for process in processes:
        process.start()
    released, listed = zip(*(start.times.get(timeout=LIMIT) for _ in processes[1:]), strict=True)
    for process in processes:
        process.join(LIMIT)
    return Result("bootstrap", FLOOR, members, {"bootstrap_seconds": max(listed) - min(released)})


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.floor", description=__doc__)
    parser.add_argument("--members", type=int, default=100, help="at least 2 (default: %(default)s)")
    parser.add_argument("--runs", type=int, default=3, help="(default: %(default)s)")
    options = parser.parse_args(arguments)
    if options.members < 2 or options.runs < 1:
        parser.error("expected at least 2 members and one run")
    record(measure(options.members) for _ in range(options.runs))


if __name__ == "__main__":
    main()
