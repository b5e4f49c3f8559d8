"""Slow disks in virtual time. ``python -m tests.virtual.diagnosis.slow_disk`` measures what each lease
tolerates.
"""

import argparse
import asyncio
import logging
from collections import Counter
from contextlib import contextmanager
from contextvars import copy_context
from functools import partial
from unittest.mock import patch

from greenlet import getcurrent, greenlet

import rapid
from rapid._member.process.environment import environment
from rapid._member.runtime.driver import Driver
from rapid._member.runtime.state_file import StateFile
from rapid.testing import VirtualNetwork
from rapid.testing.engine.process import Process
from tests.virtual.diagnosis.service import Service, idle

FSYNCS = 4
"""The calls of fsync in one write."""


@contextmanager
def slow_disks():
    """Yield a dictionary of the seconds that a write takes, by a member's address.

    A write blocks the library's loop of its process, while time and all else go on. For that, each input
    of a driver runs in a greenlet, which the write suspends.
    """
    seconds, held = {}, {}
    turn, save, defers = Driver._turn, StateFile.save, Process.defers

    def take_turn(driver, step):
        if driver.environment in held:  # the rest of the callback that began the write
            driver.call(partial(take_turn, driver, step))
        elif delay := seconds.get(str(driver._known_as)):
            runner = greenlet(turn)
            runner.gr_context, runner.delay = copy_context(), delay
            runner.switch(driver, step)
        else:
            turn(driver, step)

    def save_slowly(file, state):
        runner, process = getcurrent(), environment()
        if hasattr(runner, "delay"):
            held[process], process.is_hindered = [], True
            process.scheduler.call_at(process.scheduler.now + runner.delay, partial(finish, process, runner))
            runner.parent.switch()
        save(file, state)

    def finish(process, runner):
        def resume():
            runner.parent = getcurrent()
            runner.switch()

        waiting = held.pop(process)
        process.enter().call_soon(resume)
        process.scheduler.ready.extend(waiting)

    def defer(process, handle):
        if process in held and handle.loop is process.enter():
            held[process].append(handle)
            return True
        return bool(process.is_dead or process.is_suspended or process._blocks) and defers(process, handle)

    with (
        patch.object(Driver, "_turn", take_turn),
        patch.object(StateFile, "save", save_slowly),
        patch.object(Process, "defers", defer),
    ):
        yield seconds


async def run_shards_and_schedule(cluster):
    """Run exclusive work, and cause a view change every 8 s."""

    async def do_nothing(*_):
        pass

    async with (
        rapid.shards(cluster, 12, idle, name="", even=True),
        rapid.schedule(cluster, do_nothing, name="idle", every=8),
    ):
        await idle()


async def count_harm(network, size, fsync):
    """Return the interruptions and evictions of durable voters in a minute with a join and a leave."""
    with slow_disks() as seconds:
        service = await Service(network, size, durable=True).start(run_shards_and_schedule)
        await asyncio.sleep(6 * service.members[service.addresses[0]].settings.lease)
        seconds.update(dict.fromkeys(service.addresses, FSYNCS * fsync))
        await asyncio.sleep(20)
        guest = network.spawn(address := network.address(), visit(address, service.addresses))
        await asyncio.sleep(40)
        guest.cancel()
        seconds.clear()
        await asyncio.sleep(FSYNCS * fsync + 1)
    events = Counter(one.event for one in network.events)
    return events["exclusive work is interrupted until its lease is renewed"], events["evicted"]


async def visit(address, seeds):
    try:
        async with rapid.Cluster(address, seeds=seeds, votes=False):
            await asyncio.sleep(13)
    except rapid.JoinError, rapid.LeaveTimeout:
        pass  # the voters' events show the harm


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.virtual.diagnosis.slow_disk", description=__doc__)
    parser.add_argument("--preset", choices=["lan", "wan"], default="lan")
    parser.add_argument("--lease", type=float)
    parser.add_argument("--fsyncs", type=float, nargs="+", default=[0.05, 0.06, 0.075, 0.1])
    parser.add_argument("--seeds", type=int, default=2)
    options = parser.parse_args()
    settings = getattr(rapid.Settings, options.preset)(**{"lease": options.lease} if options.lease else {})
    logging.disable()
    print("fsync  interruptions  evictions")
    for fsync in options.fsyncs:
        runs = [
            VirtualNetwork(settings, seed=seed).run(partial(count_harm, size=size, fsync=fsync))
            for size in (3, 5)
            for seed in range(options.seeds)
        ]
        lapses, evictions = map(sum, zip(*runs, strict=True))
        print(f"{fsync:5g}  {lapses:13}  {evictions:9}", flush=True)
