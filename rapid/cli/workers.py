"""Worker processes that share the work of a command."""

import signal
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager


@contextmanager
def pool(processes: int) -> Iterator[ProcessPoolExecutor]:
    """Yield a process pool. An interruption terminates its workers immediately, without tracebacks."""
    ignored = (signal.SIGINT, signal.SIG_IGN)
    with ProcessPoolExecutor(processes, initializer=signal.signal, initargs=ignored) as workers:
        try:
            yield workers
        except KeyboardInterrupt, GeneratorExit:
            workers.terminate_workers()
            raise
