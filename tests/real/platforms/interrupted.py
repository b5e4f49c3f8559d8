"""A program: presses Ctrl-C during each kind of wait, and prints the name of each that it has ended."""

import asyncio
import faulthandler
import os
import signal
import sys
import threading
from contextlib import contextmanager

import rapid
from rapid import blocking
from tests.support.ports import free_endpoints

ANY = "127.0.0.1:0"
FOR_EVER = 3600
SETTINGS = rapid.Settings.lan(join_timeout=FOR_EVER)


def press_soon():
    def press():
        if sys.platform == "win32":
            signal.raise_signal(signal.SIGINT)  # on a thread of its own, as the console does
        else:
            os.kill(os.getpid(), signal.SIGINT)

    threading.Timer(0.5, press).start()


@contextmanager
def interrupted(name):
    faulthandler.dump_traceback_later(90, exit=True)
    try:
        yield
    except KeyboardInterrupt:
        print(name, flush=True)


def interrupt(name, wait):
    with interrupted(name):
        press_soon()
        wait()


def wait_until_alone(seed):
    """One of two has no quorum, unless the other has left."""
    seed.wait_for(predicate=lambda view: view.size == 1)


def interrupt_coroutines(seed):
    async def follow():
        async with rapid.Cluster(ANY, seeds=[seed.endpoint]) as cluster:
            press_soon()
            async for _ in cluster.views():
                pass

    with interrupted("async-views"):
        asyncio.run(follow())
    wait_until_alone(seed)


async def outlive_member():
    async with rapid.Cluster(ANY):
        pass
    press_soon()
    await asyncio.Event().wait()


def interrupt_features(seed, cluster):
    answer = threading.Event()

    def handle(*_):
        answer.wait()
        return b""

    with blocking.locks(seed) as theirs, theirs.hold("cart"), blocking.locks(cluster) as locks:
        interrupt("hold", locks.hold("cart").__enter__)
    with blocking.messages(seed, "slow", handle=handle), blocking.messages(cluster, "slow") as messages:
        interrupt("call", lambda: messages.call(seed.endpoint, b"", FOR_EVER))
        interrupt("gather", lambda: messages.gather(b"", timeout=FOR_EVER))
        answer.set()


def interrupt_calls(seed):
    interrupt("start", blocking.Cluster(ANY, seeds=free_endpoints(1), settings=SETTINGS).start)
    with interrupted("views"), blocking.Cluster(ANY, seeds=[seed.endpoint]) as cluster:
        interrupt("wait_for", lambda: cluster.wait_for(3))
        interrupt("changes", lambda: list(cluster.changes(timeout=FOR_EVER)))
        interrupt("ring_changes", lambda: list(cluster.ring_changes(["a"])))
        interrupt_features(seed, cluster)
        press_soon()
        list(cluster.views())
    wait_until_alone(seed)


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with interrupted("after-leave"):
        asyncio.run(outlive_member())
    with blocking.Cluster(ANY) as first:
        interrupt_coroutines(first)
        interrupt_calls(first)
