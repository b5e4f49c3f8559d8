"""A program: a member that serves one register for each shard, and records the calls of its own clients.

A call returns the register's value and, unless its payload is empty, replaces the value by the payload.
"""

import argparse
import asyncio
import itertools
import json
import logging
import os
import random
import signal
import time
from collections import defaultdict
from typing import Any

import rapid
from benchmarks.peers.contract import exit_with_stdin, report
from rapid._member.transport.calls import caller as calls_caller

from . import store

SHARDS = 8
CLIENTS = 3


class InMemory:
    """Registers that move with their shards."""

    def __init__(self) -> None:
        self.values: dict[int, bytes] = {}

    async def handle(self, shard: int, payload: bytes, token: rapid.FencingToken) -> bytes:
        await asyncio.sleep(random.uniform(0, 0.005))  # so that hand-offs meet running calls
        previous = self.values[shard]
        self.values[shard] = payload or previous
        return previous

    async def save(self, shard: int) -> bytes:
        return self.values[shard]

    async def restore(self, shard: int, state: bytes | None) -> None:
        self.values[shard] = state or b""


class InStore:
    """Registers in a fenced store. Reads come from the owner's memory, so only the lease keeps them fresh."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.cache: dict[int, tuple[rapid.FencingToken, str]] = {}
        self.locks: defaultdict[int, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def handle(self, shard: int, payload: bytes, token: rapid.FencingToken) -> bytes:
        async with self.locks[shard]:
            # absent during a write, which may be cancelled
            cached_under, value = self.cache.pop(shard, (None, ""))
            if cached_under != token:
                value = await store.access(self.path, shard, token, "")
            if payload:
                await store.access(self.path, shard, token, payload.decode())
            self.cache[shard] = token, payload.decode() or value
        await asyncio.sleep(random.uniform(0, 0.1) if payload else 0)  # for faults before the response
        return value.encode()


class UnderLocks:
    """Registers in a file without fencing, so only their locks keep two calls from losing a write."""

    SIZE = 64

    def __init__(self, path: str, locks: rapid.locks, limit: int) -> None:
        self.file, self.locks, self.limit = os.open(path, os.O_RDWR | os.O_CREAT), locks, limit

    async def call(self, shard: int, payload: bytes, timeout: float) -> bytes:  # noqa: ASYNC109 - as shards.call
        try:
            async with self.locks.hold(str(shard), timeout=timeout, limit=self.limit):
                previous = os.pread(self.file, self.SIZE, shard * self.SIZE).rstrip(b"\0")
                await asyncio.sleep(random.uniform(0, 0.02))
                os.pwrite(self.file, (payload or previous).ljust(self.SIZE, b"\0"), shard * self.SIZE)
                return previous
        except rapid.WaitTimeout as error:
            raise rapid.NotExecuted(str(error)) from error
        except rapid.LeaseLost as error:
            raise rapid.OutcomeUnknown(str(error)) from error


def plant_early_save(registers: InMemory) -> None:
    """Hand off a state that lacks the last write, as a save before the last call would."""
    handle, before = registers.handle, {}

    async def remember(shard: int, payload: bytes, token: rapid.FencingToken) -> bytes:
        previous = await handle(shard, payload, token)
        if payload:
            before[shard] = previous
        return previous

    async def save(shard: int) -> bytes:
        return before.get(shard, b"")

    vars(registers).update(handle=remember, save=save)


def plant_resend() -> None:
    """Make the library believe that a broken connection has delivered nothing, so that it repeats calls."""
    calls_caller.RemoteLink._was_sent = lambda self, call: False  # type: ignore[method-assign]  # the planted bug


async def call_for_ever(block: Any, client: int, history: int, stop: asyncio.Event) -> None:
    def record(**fields: object) -> None:
        os.write(history, json.dumps({"id": name, "at": time.monotonic_ns(), **fields}).encode() + b"\n")

    for number in itertools.count():
        if stop.is_set():
            return
        name, shard = f"{os.getpid()}.{client}.{number}", random.randrange(SHARDS)
        write = random.choice(["", name])
        record(shard=shard, write=write)
        try:
            record(result=(await block.call(shard, write.encode(), timeout=15.0)).decode())
        except rapid.NotExecuted as error:
            record(executed=False, error=str(error))
        except (rapid.OutcomeUnknown, rapid.HandlerError) as error:
            record(error=str(error))
        await asyncio.sleep(0.01)


async def run(options: argparse.Namespace) -> None:
    functions: dict[str, Any]
    if options.store:
        functions = {"handle": InStore(options.store).handle}
    else:
        memory = InMemory()
        if options.bug == "early-save":
            plant_early_save(memory)
        functions = {"handle": memory.handle, "save": memory.save, "restore": memory.restore}
    if options.bug == "resend":
        plant_resend()
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    history = os.open(options.history, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    async with (
        rapid.Cluster(options.listen, seeds=options.seed, bootstrap_expect=1, tls=False) as cluster,
        rapid.locks(cluster)
        if options.file
        else rapid.shards(cluster, SHARDS, name="", even=True, **functions) as block,
    ):
        if options.file:
            block = UnderLocks(options.file, block, limit=2 if options.bug == "two-holders" else 1)
        report("listening", endpoint=str(cluster.endpoint))
        cluster.subscribe(lambda _: report("view", size=cluster.view.size, version=cluster.view.version))
        await asyncio.gather(*(call_for_ever(block, client, history, stop) for client in range(CLIENTS)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--listen", required=True)
    parser.add_argument("--seed", action="append", default=[])
    parser.add_argument("--history", required=True)
    parser.add_argument("--store", default="")
    parser.add_argument("--file", default="")
    parser.add_argument("--bug", default="")
    logging.basicConfig()
    exit_with_stdin()
    asyncio.run(run(parser.parse_args()))


if __name__ == "__main__":
    main()
