"""Non-blocking standard output and standard error, so that a slow reader never delays a member."""

from __future__ import annotations

import io
import os
import select
import sys
import threading
from collections import Counter, deque
from collections.abc import Callable
from contextlib import suppress
from typing import Self

from rapid._base.concurrency.threads import Thread, start_thread
from rapid._base.system.processes import is_broken_pipe
from rapid._tools.agent.printable import printable
from rapid._tools.agent.reports import Report, now

LIMIT = 1 << 20
"""The maximum size of the buffer in bytes. Further lines are dropped and counted."""
FIRST_PAUSE, LONGEST_PAUSE = 0.1, 5.0
"""Seconds between attempts to write after a failure. Each pause is twice as long as the previous one."""
FLUSH = 1.0
"""The timeout in seconds for flushing the buffer at exit."""
LONGEST_LINE = 1 << 16
"""Characters after which an unfinished line is written anyway."""


class LineWriter:
    """Writes lines to a file descriptor on a separate thread, so that callers never block.

    Lines are buffered while nobody reads them and while writing fails, for example on a full disk or a pipe
    without a reader. Failed writes are retried until they succeed. When the buffer has ``LIMIT`` bytes, new
    lines are dropped, and a line with their number precedes the next one.

    Args:
        descriptor: The file descriptor.
        name: The name of the stream in ``stats`` and in messages.
        missing: Returns the line that replaces a number of dropped lines.
        stats: Counts ``lines_dropped:NAME`` and ``writes_failed:NAME``, with underscores for the spaces.
        complaints: Receives a message when writing fails, once for each kind of error.
    """

    def __init__(
        self,
        descriptor: int,
        name: str,
        missing: Callable[[int], str],
        stats: Counter[str],
        complaints: LineWriter | None = None,
    ) -> None:
        self._descriptor = descriptor
        self._name = name
        self._missing = missing
        self._stats = stats
        self._reason = name.replace(" ", "_")
        self._complaints = complaints
        self._waiting: deque[bytes] = deque()
        self._size = 0
        self._dropped = 0
        """The number of lines that were dropped after the last buffered line and are not reported yet."""
        self._is_partly_written = False
        """Whether the first buffered line is the rest of a partly written line."""
        self._reported_errors: set[int | None] = set()
        self.problem: OSError | None = None
        """The error of the last attempt to write, or None when it succeeded."""
        self._changed = threading.Condition()
        self._closing = False
        self._thread: Thread | None = None

    def write(self, line: str) -> None:
        """Write a line without blocking. A line break is added. Thread-safe."""
        data = line.encode(errors="backslashreplace") + b"\n"
        with self._changed:
            # a line above the limit is accepted when the buffer is empty
            full = self._waiting and self._size + len(data) > LIMIT
            if self._closing or full or not self._start_thread():
                self._drop()
                return
            self._report_dropped()
            self._append(data)
            self._changed.notify()

    def close(self, within: float) -> int:
        """Accept no more lines, flush for up to ``within`` seconds, and return the number of lost lines."""
        with self._changed:
            self._closing = True
            self._changed.notify()
            thread = self._thread
        if thread is not None:
            thread.join(within)
        with self._changed:
            return len(self._waiting) + self._dropped

    def _start_thread(self) -> bool:
        """Start the writing thread if needed. Returns False when the system lacks the resources now."""
        if self._thread is None:
            with suppress(RuntimeError):
                self._thread = start_thread(self._run, self._name)
        return self._thread is not None

    def _append(self, data: bytes) -> None:
        self._waiting.append(data)
        self._size += len(data)

    def _drop(self) -> None:
        self._dropped += 1
        self._stats[f"lines_dropped:{self._reason}"] += 1

    def _report_dropped(self) -> None:
        """Add a line with the number of dropped lines, if there are any."""
        if self._dropped:
            self._append(self._missing_line(self._dropped))
            self._dropped = 0

    def _run(self) -> None:
        pause = FIRST_PAUSE
        while (data := self._next()) is not None:
            error = self._write_first(data)
            if error is None:
                pause = FIRST_PAUSE
            elif self._wait_before_retry(pause):
                return
            else:
                pause = min(2 * pause, LONGEST_PAUSE)

    def _next(self) -> bytes | None:
        """Wait for a line and return it, or None at the end. It stays in the buffer until it is written."""
        with self._changed:
            while not self._waiting:
                # report dropped lines at once, and not only before the next line
                self._report_dropped()
                if not self._waiting:
                    if self._closing:
                        return None
                    self._changed.wait()
            return self._waiting[0]

    def _write_first(self, data: bytes) -> OSError | None:
        """Write the first buffered line. On failure, keep the rest of the line and return the error."""
        written = 0
        try:
            while written < len(data):
                written += _write_some(self._descriptor, data[written:])
        except OSError as error:
            self._record_failure(error, data, written)
            return error
        with self._changed:
            self._replace_first(b"")
            self._is_partly_written = False
            self.problem = None
        return None

    def _record_failure(self, error: OSError, data: bytes, written: int) -> None:
        with self._changed:
            self._stats[f"writes_failed:{self._reason}"] += 1
            self.problem = error
            self._is_partly_written = self._is_partly_written or written > 0
            if self._is_partly_written and is_broken_pipe(error):
                # the reader of the first part has exited, and the next reader must not get the rest
                self._stats[f"lines_dropped:{self._reason}"] += 1
                self._replace_first(b"\n" + self._missing_line(1))
                self._is_partly_written = False
            else:
                self._replace_first(data[written:])
            first_time = error.errno not in self._reported_errors
            self._reported_errors.add(error.errno)
        if first_time and self._complaints is not None:
            self._complaints.write(
                f"rapid agent: cannot write to {self._name}: {error.strerror}; up to {LIMIT >> 20} MiB"
                " of lines are buffered until it works again"
            )

    def _wait_before_retry(self, pause: float) -> bool:
        """Wait before retrying a write. Return True, without waiting, if the writer is closing."""
        with self._changed:
            if self._closing:
                return True
            self._changed.wait_for(lambda: self._closing, pause)
            return False

    def _replace_first(self, rest: bytes) -> None:
        self._size += len(rest) - len(self._waiting.popleft())
        if rest:
            self._waiting.appendleft(rest)

    def _missing_line(self, count: int) -> bytes:
        return self._missing(count).encode(errors="backslashreplace") + b"\n"


def _write_some(descriptor: int, data: bytes) -> int:
    """Write some of the data and return the number of bytes. Waits if the descriptor is non-blocking."""
    while True:
        try:
            return os.write(descriptor, data)
        except BlockingIOError:
            # another process that shares the descriptor has made it non-blocking
            select.select([], [descriptor], [])


class LineStream(io.TextIOBase):
    """A text stream that passes complete lines to a :class:`LineWriter`, with control characters escaped."""

    def __init__(self, writer: LineWriter) -> None:
        self._writer = writer
        self._partial_line = ""
        # reentrant, because the garbage collector may write a warning during another write
        self._lock = threading.RLock()

    def writable(self) -> bool:
        return True

    def write(self, text: str) -> int:
        with self._lock:
            *lines, self._partial_line = (self._partial_line + text).split("\n")
            if len(self._partial_line) > LONGEST_LINE:
                lines.append(self._partial_line)
                self._partial_line = ""
        for line in lines:
            self._writer.write(printable(line))
        return len(text)

    def finish(self) -> None:
        """Write the last line if it has no line break."""
        if self._partial_line:
            self.write("\n")


class Output:
    """The non-blocking output of an agent: reports on standard output, and all else on standard error.

    Within its context ``sys.stderr`` is non-blocking too, for the log, tracebacks and warnings. At the end
    the buffers are flushed within a short time.
    """

    def __init__(
        self, as_line: Callable[[Report], str], stats: Counter[str], descriptors: tuple[int, int] = (1, 2)
    ) -> None:
        out, err = descriptors
        self._as_line = as_line
        self._err = LineWriter(
            err, "standard error", lambda n: f"rapid agent: {n} lines are missing here", stats
        )
        self._out = LineWriter(
            out, "standard output", lambda n: as_line(now("reports skipped", skipped=n)), stats, self._err
        )
        self._stream = LineStream(self._err)

    def report(self, report: Report) -> None:
        """Print a report."""
        self._out.write(self._as_line(report))

    def __enter__(self) -> Self:
        self._before = sys.stderr
        sys.stderr = self._stream
        return self

    def __exit__(self, *_: object) -> None:
        sys.stderr = self._before
        self._stream.finish()
        if lost := self._out.close(FLUSH):
            self._err.write(f"rapid agent: {lost} lines were not read from standard output")
        self._err.close(FLUSH / 2)
