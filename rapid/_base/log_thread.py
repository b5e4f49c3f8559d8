"""The thread on which log handlers run.

``logging.handlers.QueueListener`` is not suitable: its thread never ends by itself, dies with a handler that
raises, and is missing in a forked child.
"""

import atexit
import os
import sys
from collections.abc import Callable
from concurrent.futures import Future

from rapid._base.concurrency.futures import uncancellable_future
from rapid._base.concurrency.originals import RLock
from rapid._base.concurrency.threads import Thread, start_application_thread
from rapid._base.concurrency.waiting import Queue, wait_for_all

LIMIT = 1000
"""The most records that may wait for the thread. Further records are dropped and counted."""
IDLE = 1.0
"""Seconds after the last record that the thread ends."""
FLUSH_TIMEOUT = 0.5
"""Seconds that the end of a process or of a member waits for what was logged before."""

type Emit = Callable[[], None]


class LogThread:
    """A bounded queue of log records, and an on-demand thread that emits them. Only ``flush`` blocks.

    ``report_dropped`` gets the number of records that did not fit, or whose handlers have raised.
    """

    def __init__(self, report_dropped: Callable[[int], None], limit: int) -> None:
        self._report_dropped = report_dropped
        self._limit = limit
        self._at_exit = False
        self._reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        """Start with an empty queue and no thread, as a forked child must."""
        self._lock = RLock()  # a signal handler or a finalizer may log while it is held
        self._queue: Queue[Emit | Future[None]] = Queue()
        self._thread: Thread | None = None
        self._dropped = 0

    @property
    def is_running(self) -> bool:
        return self._thread is not None

    def submit(self, emit: Emit) -> None:
        """Queue a record for the log thread, or drop it if the queue is full or no thread can start."""
        with self._lock:
            if len(self._queue) >= self._limit or not self._start():
                self._dropped += 1
            else:
                self._queue.put(emit)

    def call(self, emit: Emit) -> bool:
        """Emit a record now, and return whether its handlers succeeded."""
        try:
            emit()
        except BaseException:
            self.drop()
            return False
        return True

    def drop(self) -> None:
        """Count a record as lost."""
        with self._lock:
            self._dropped += 1

    def flush(self, timeout: float = FLUSH_TIMEOUT) -> bool:
        """Wait until all queued records are emitted, and return whether that happened in time."""
        return wait_for_all([self.flushed()], timeout)

    def flushed(self) -> Future[None]:
        """Return a future that is done when all queued records are emitted."""
        flushed: Future[None] = uncancellable_future()
        with self._lock:
            if self._thread is None:
                flushed.set_result(None)
            else:
                self._queue.put(flushed)
        return flushed

    def _start(self) -> bool:
        """Start the thread if necessary, and return whether it runs. The lock must be held."""
        if self._thread is None:
            if sys.is_finalizing():
                return False  # the start of a thread would never return
            try:
                self._thread = start_application_thread(self._run, "rapid log", inherits=False)
            except RuntimeError:
                return False
            if not self._at_exit:
                # registered late, so that it runs before the handlers' own clean-up
                self._at_exit = True
                atexit.register(self.flush)
        return True

    def _run(self) -> None:
        while True:
            try:
                item = self._queue.get(timeout=IDLE)
            except TimeoutError:
                with self._lock:
                    if not self._queue:
                        self._thread = None
                        return
                continue
            if isinstance(item, Future):
                item.set_result(None)
            # only after a success and with room, or the report would be dropped in turn
            elif self.call(item) and self._dropped and len(self._queue) < self._limit:
                with self._lock:
                    dropped, self._dropped = self._dropped, 0
                self._report_dropped(dropped)
