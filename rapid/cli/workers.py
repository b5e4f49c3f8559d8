"""Worker processes that share the work of a command."""

import multiprocessing
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager


@contextmanager
def pool(processes: int) -> Iterator[ProcessPoolExecutor]:
    """Yield a process pool. An interruption terminates its workers immediately, without tracebacks."""
    ignored = (signal.SIGINT, signal.SIG_IGN)
    before = threading.excepthook
    try:
        with ProcessPoolExecutor(processes, initializer=signal.signal, initargs=ignored) as workers:
            try:
                yield workers
            except KeyboardInterrupt, GeneratorExit:
                # when its processes end, the pool's thread raises an error for futures that are already
                # cancelled
                threading.excepthook = _ignore
                for process in multiprocessing.active_children():
                    process.terminate()
                raise
    finally:
        threading.excepthook = before


def _ignore(_: object) -> None:
    """Ignore a thread's uncaught exception, so that an interrupted process pool prints no traceback."""
