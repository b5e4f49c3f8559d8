"""Keeps the library's thread running while the application saturates the interpreter.

CPython gives the GIL to a waiting thread in two steps. After one *switch interval* without a wake-up, the
waiter asks the holder to release it. The holder then wakes one of the waiters. That starves the library's
thread in three ways:

- Among 40 computing threads, another one mostly gets the GIL. Each acquisition takes 200 ms on average.
- A busy event loop releases the GIL for a microsecond in each turn. That wakes the waiter too late to take
  it, and restarts the interval, so the waiter never gets to ask.
- A long call into C, such as ``json.loads``, ignores the request until it returns.

:mod:`.meter` measures the waits, and so tells when the thread is *starved*. During a starvation,
:mod:`.system_calls` reduces the thread's acquisitions to one for each wake-up, and :mod:`.patience` shortens
the wait for that one. :mod:`.selector` connects the three. All this needs the thread's resource usage and
timer slack, which only Linux has.

Without this package, a CPU-bound application delays probes and lease renewals until its member loses its
lease or is removed. A permanently short switch interval would be simpler. But it costs the application
throughput, and does not put the library's thread ahead of other waiters. So the interval changes only during
a starvation. Nothing here can interrupt a long call into C; ``Settings.busy_timeout`` is for that.
"""
