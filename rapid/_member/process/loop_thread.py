"""Runs the event loop of all members of a process, on a thread of its own."""

import asyncio
import atexit
import os
import sys
from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import Any

from rapid._base.concurrency import green
from rapid._base.concurrency.futures import submit
from rapid._base.concurrency.originals import Lock
from rapid._base.concurrency.threads import Thread, create_loop, start_thread
from rapid._base.log import log
from rapid._member.process.foreign_logs import relayed
from rapid.errors import StateError
lazy from rapid._member.process.gil.loop import GilLoop

_REST = 1.0
"""Seconds to wait for calls that have been cancelled before the thread ends."""

EXIT_CONTAINED = "something on the library's thread asked the process to exit, and was ignored"
THREAD_LOST = "the library's thread has failed: its members are closed"
UNHANDLED = "an exception on the library's loop was not handled"
"""The names of this module's log events."""

type Lost = Callable[[BaseException], None]


def _nothing_to_do(error: BaseException) -> None:
    """Ignore the failure of the library's thread. This is the default for ``lost``."""


def _report(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log exceptions of callbacks and tasks on the loop."""
    reason, error = str(context.get("message")), context.get("exception")
    # gRPC has one queue for all loops, so calls end here that have outlived a loop of the application
    if not ("PollerCompletionQueue" in reason and "is closed" in str(error)):
        log.error(UNHANDLED, reason=reason, exc_info=error)


def _create_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop that counters GIL starvation on Linux, and a plain one on other systems."""
    if sys.platform == "linux":
        return create_loop(GilLoop)
    return create_loop()


class LoopThread:
    """An event loop, and the thread that runs it as long as it has users. Thread-safe.

    The loop is kept when its last user leaves, and runs again for the next one: gRPC completes calls on their
    loop even after they were cancelled, and logs errors when that loop is closed.
    """

    def __init__(self) -> None:
        self._lock = Lock()
        self._users: list[Lost] = []
        self._thread: Thread | None = None
        self._pid = os.getpid()
        self._stopped = False
        """Whether the current run of the loop was stopped on purpose."""
        self._loop = _create_loop()
        # asyncio's own handler would log on this thread, where the application's handlers may block
        self._loop.set_exception_handler(_report)
        atexit.register(self._exit)
        if hasattr(os, "register_at_fork"):
            # ctypes is loaded in the parent, because a forked child cannot load libraries safely
            os.register_at_fork(before=lambda: import_module("ctypes"), after_in_child=self._disown)

    def enter(self, lost: Lost = _nothing_to_do) -> asyncio.AbstractEventLoop:
        """Register a user, and return the loop, which is running or about to run.

        ``lost(error)`` is called when the thread fails before :meth:`leave`. It is called on that thread, and
        the loop runs nothing anymore. Raises :class:`StateError` when no thread can be started.
        """
        with self._lock:
            if not self._users:
                try:
                    self._thread = start_thread(partial(self._run, self._thread), "rapid")
                except RuntimeError as error:
                    why = f"the library's thread cannot be started: {error}; the process has too many threads"
                    raise StateError(why) from error
            self._users.append(lost)
        return self._loop

    def leave(self, lost: Lost = _nothing_to_do) -> None:
        """Unregister a user. The thread ends soon after the last one has left."""
        with self._lock:
            if lost in self._users:
                self._users.remove(lost)
                if not self._users:
                    submit(self._finish(), self._loop)

    def _run(self, previous: Thread | None) -> None:
        try:
            if previous is not None:
                previous.join()
            with relayed():
                self._run_loop()
        except BaseException as error:
            self._fail(error)

    def _run_loop(self) -> None:
        while not self._stopped:
            try:
                self._loop.run_forever()
            except SystemExit, KeyboardInterrupt:
                # these exceptions stop run_forever(); the callbacks that were due run when it is called again
                log.exception(EXIT_CONTAINED)
        self._stopped = False

    def _fail(self, error: BaseException) -> None:
        """Pass the event loop's fatal error to all its users. The next member that starts gets a new loop."""
        global _loop_thread
        with self._lock:
            users, self._users = self._users, []
            if _loop_thread is not None and _loop_thread[1] is self:
                _loop_thread = None
        log.error(THREAD_LOST, exc_info=error)
        for lost in users:
            lost(error)

    async def _finish(self) -> None:
        """Wait for the calls that gRPC is still ending, because it logs errors for them at exit otherwise."""
        if rest := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(rest, timeout=_REST)
        self._stopped = True
        self._loop.stop()

    def _exit(self) -> None:
        if os.getpid() != self._pid:
            return
        # there are still users only when their members did not end in time
        if self._thread is not None and not self._users:
            self._thread.join(2 * _REST)
        if not self._loop.is_running():
            self._loop.close()

    def _disown(self) -> None:
        """Keep a forked child from closing the loop, which would unregister the parent's files."""
        import ctypes

        ctypes.pythonapi.Py_IncRef(ctypes.py_object(self._loop))


_loop_thread: tuple[int, LoopThread] | None = None


def is_forked() -> bool:
    """Return whether this process was forked after a member had started, and so cannot start any."""
    return _loop_thread is not None and _loop_thread[0] != os.getpid()


def loop_thread() -> LoopThread:
    """Return the loop thread of this process, and create it when there is none.

    Raises :class:`StateError` in a forked child of a process that had one, because gRPC's threads are missing
    there and gRPC would crash. Raises it as well when eventlet has replaced the threads of this process.
    """
    global _loop_thread
    green.require_supported()
    if _loop_thread is None:
        _loop_thread = os.getpid(), LoopThread()
    made_by, found = _loop_thread
    if made_by != os.getpid():
        raise StateError(
            f"process {os.getpid()} was forked from {made_by} after a member had been started there, and"
            " gRPC does not support that: start members after the fork, or create processes by spawn or"
            " forkserver"
        )
    return found
