"""The program of ``worker.py`` with TLS, a lock, a schedule and messages. The secret is in RAPID_SECRET."""

import asyncio
import ctypes
import itertools
import json
import os
import runpy
import time
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import rapid

worker = runpy.run_path(str(Path(__file__).with_name("worker.py")))  # a program has no package to import from
record = worker["record"]

LOCK = "lock"
FRESH = 3.0
"""Seconds for which a tick, a message or a step under the lock shows that its feature works."""


class Heap(ctypes.Structure):
    """glibc's ``struct mallinfo2``."""

    names = "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost"
    _fields_ = tuple((name, ctypes.c_size_t) for name in names.split())


async def hold_in_turn(locks):
    for number in itertools.count():
        with suppress(rapid.LeaseLost, rapid.WaitTimeout):
            async with locks.hold(LOCK, timeout=10) as held:
                # one number that sorts as the token does, for the oracle
                token = f"{held.token.cluster_id}:{held.token.version << 64 | held.token.serial}"
                for _ in range(4):
                    record("step", item=LOCK, term=f"{LOCK}-{number}", token=token)
                    await asyncio.sleep(worker["PAUSE"])


async def tick(due, token):
    record("tick", due=due.isoformat())


class Listener:
    """Checks that each sender's numbers arrive once and in order, and that ``missed`` announces each gap."""

    def __init__(self):
        self._last = {}
        self._missed = 0

    def missed(self):
        self._missed += 1

    async def handle(self, sender, payload):
        pid, number = json.loads(payload)
        run, before, missed, _ = self._last.get(sender.endpoint, (None, 0, 0, 0))
        is_gap = number > before + 1 and missed == self._missed
        if run == (sender.node_id, pid) and (number <= before or is_gap):
            record("disorder", text=f"message {number} of {sender.endpoint} followed {before}")
        self._last[sender.endpoint] = (sender.node_id, pid), number, self._missed, time.monotonic()
        return b""

    def list_heard(self):
        return [str(sender) for sender, (*_, at) in self._last.items() if at > time.monotonic() - FRESH]


async def publish(peers, listener):
    # not at the import, which must also work without glibc
    read_heap = ctypes.CFUNCTYPE(Heap)(("mallinfo2", ctypes.CDLL(None)))
    for number in itertools.count():
        peers.publish(json.dumps([os.getpid(), number]).encode())
        record("heard", senders=listener.list_heard())
        record("heap", kB=((heap := read_heap()).uordblks + heap.hblkhd) // 1024)
        await asyncio.sleep(1)


@asynccontextmanager
async def use_all_features(cluster):
    listener = Listener()
    async with (
        rapid.locks(cluster) as locks,
        rapid.schedule(cluster, tick, every=5, name="tick"),
        rapid.messages(cluster, "numbers", listener.handle, missed=listener.missed) as peers,
        asyncio.TaskGroup() as group,
    ):
        tasks = group.create_task(hold_in_turn(locks)), group.create_task(publish(peers, listener))
        yield
        for task in tasks:
            task.cancel()


if __name__ == "__main__":
    tls = rapid.TLS.from_environment()
    worker["run"](lambda options: worker["main"](options | {"tls": tls}, use_all_features))
