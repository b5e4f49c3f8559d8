"""Handles the signals that end an agent."""

import asyncio
import os
import signal
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import FrameType

from rapid._base.concurrency.threads import start_timer

AT_ONCE = 2.0
"""Seconds until the process ends after a second signal."""
LINGER = 5.0
"""Seconds that an agent with PID 1 waits for other processes after ``rapid leave``."""
PAUSE = 0.25
"""Seconds between two checks for signals, if the event loop does not support signal handlers."""


def ending_signals() -> list[signal.Signals]:
    """Return the signals at which an agent ends, as far as the system supports them.

    SIGHUP is not included when it is ignored, as under nohup. SIGBREAK is the signal with which a process on
    Windows asks another to end.
    """
    found = [signal.SIGTERM, signal.SIGINT]
    hangup: signal.Signals | None = getattr(signal, "SIGHUP", None)
    if hangup is not None and signal.getsignal(hangup) is not signal.SIG_IGN:
        found.append(hangup)
    interruption: signal.Signals | None = getattr(signal, "SIGBREAK", None)
    if interruption is not None:
        found.append(interruption)
    return found


def call_at(numbers: Iterable[signal.Signals], call: Callable[[int], None]) -> None:
    """Run ``call(number)`` on the running event loop at each of these signals, until the loop closes.

    Use it on the main thread. Event loops on Windows do not support signal handlers. There the handlers of
    the interpreter pass the signals on, which may take ``PAUSE`` seconds.
    """
    loop = asyncio.get_running_loop()
    refused = False
    for number in numbers:
        try:
            loop.add_signal_handler(number, call, number)
        except NotImplementedError:
            refused = True
            _forward_signal(number, loop, call)
    if refused:
        _wake_regularly(loop)


def _wake_regularly(loop: asyncio.AbstractEventLoop) -> None:
    """Wake the event loop every ``PAUSE`` seconds, so that Python's signal handlers can run.

    They run on the main thread, which keeps sleeping if another thread has received the signal.
    """
    loop.call_later(PAUSE, _wake_regularly, loop)


def _forward_signal(
    number: signal.Signals, loop: asyncio.AbstractEventLoop, call: Callable[[int], None]
) -> None:
    def handle(received: int, _: FrameType | None) -> None:
        if loop.is_closed():
            # the handlers of an event loop end with it, so restore the previous one
            signal.signal(received, before)
            signal.raise_signal(received)
        else:
            loop.call_soon_threadsafe(call, received)

    before = signal.signal(number, handle)


def end_soon() -> None:
    """End the process after ``AT_ONCE`` seconds with status 0, even if something still runs."""
    start_timer(AT_ONCE, lambda: os._exit(0))


def outlast_other_processes() -> None:
    """As PID 1 or its command, wait up to ``LINGER`` seconds until no other process runs in this container.

    When PID 1 exits, the kernel kills all others. One of them may be the ``preStop`` hook that has just asked
    this agent to leave, and Kubernetes would report that hook as failed.
    """
    if sys.platform == "win32":
        return
    deadline = time.monotonic() + LINGER
    is_main = os.getpid() == 1
    with suppress(OSError), open("/proc/1/cmdline", "rb") as first:  # an init such as tini exits with us
        is_main |= os.getppid() == 1 and first.read().endswith(os.fsencode("\0".join([*sys.argv[1:], ""])))
    while is_main and time.monotonic() < deadline:
        with suppress(ChildProcessError):
            os.waitpid(-1, os.WNOHANG)
        try:
            if not any(name.isdigit() and int(name) not in (1, os.getpid()) for name in os.listdir("/proc")):
                return
        except OSError:
            pass  # without /proc, wait for the whole time
        time.sleep(0.02)
