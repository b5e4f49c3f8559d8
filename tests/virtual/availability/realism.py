"""Gives a world the flaws of real processes."""

from bisect import bisect
from copy import copy
from random import Random

from rapid.simulation import Link

QUANTILES = 0.0, 0.5, 0.9, 0.99, 0.999, 1.0
TIMER_DELAYS = 0.0, 0.0016, 0.0081, 0.0151, 0.0224, 0.0293
"""Seconds by which timers were late at those quantiles, in benchmarks/timer_delays.py on two cores."""
PIECE = 16
"""The alerts in one piece of a batch. A real piece is larger, but so are the waves that need several."""


def delay_timers(world, seed):
    """Have each timer fire as late as a measured one."""
    rng, executor = Random(seed), world._executor
    wake = executor._wake_as_scheduled

    def wake_late(process):
        if process.wake_at == world.now:
            step = bisect(QUANTILES, rng.random())
            process.wake_at += rng.uniform(*TIMER_DELAYS[step - 1 : step + 1])
            world._scheduler.at(process.wake_at, wake, process)

    executor._wake_as_scheduled = wake_late


def deliver_in_pieces(world, pause):
    """Deliver the alerts of a large batch in pieces, up to ``pause`` seconds apart, and then the rest."""
    deliver = world._executor.deliver

    def deliver_first(host, message, sender):
        if len(getattr(message, "alerts", ())) > PIECE:
            rest, message = copy(message), copy(message)
            message.alerts, rest.alerts = rest.alerts[:PIECE], rest.alerts[PIECE:]
            message.proposals, message.votes, message.complete = (), (), False
            world.after(world.rng.uniform(0.0, pause), lambda: deliver_first(host, rest, sender))
        deliver(host, message, sender)

    world._executor.deliver = deliver_first


def time_out_stream(world, sender, receiver, seconds):
    """Lose the messages of a stream that does not open, and tell its sender after so many seconds."""
    links, host = world.processes_of(sender)[-1].host.links, world.processes_of(receiver)[-1].host

    def fail():
        if links.get(host) is blocked:  # the story's own fault stays
            del links[host]
        if (process := world.processes_of(sender)[-1]).alive:
            world.call(process, lambda node, now: node.on_send_failed(receiver, now, refused=False))

    if host not in links:
        world.link(sender, receiver, blocked := Link(loss=1.0))
        world.after(seconds, fail)
