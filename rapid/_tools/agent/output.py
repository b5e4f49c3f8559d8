"""Non-blocking standard output and standard error, so that a slow reader never delays a member."""

import io
import os
import select
import sys
import threading
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import Self, override

from rapid._base.concurrency.threads import Thread, start_thread
from rapid._tools.agent.printable import printable
from rapid._tools.agent.reports import Report, now

LIMIT = 1 << 20
"""The maximum size of the buffer in bytes. Further lines are dropped and counted."""
FLUSH = 1.0
"""The timeout in seconds for flushing the buffer at exit."""
LONGEST_LINE = 1 << 16
"""Characters after which an unfinished line is written anyway."""


class LineWriter:
    """Writes lines to a file descriptor on a separate thread, so that callers never block.

    A line is dropped when the buffer has ``LIMIT`` bytes, or when writing it fails, for example on a full
    disk. A line with the number of the dropped ones takes their place.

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
        self._queue: SimpleQueue[tuple[int, bytes] | None] = SimpleQueue()
        """Each line, after the number of lines that were dropped before it. None ends the thread."""
        self._lock = threading.RLock()
        self._size = 0
        self._dropped = 0
        """The number of lines that were dropped after the last buffered line."""
        self._unwritten = 0
        """The number of lines that are neither written nor reported as missing."""
        self._reported_errors: set[int | None] = set()
        self.problem: OSError | None = None
        """The error of the last attempt to write, or None when it succeeded."""
        self._is_in_line = False
        self._closing = False
        self._thread: Thread | None = None

    def write(self, line: str) -> None:
        """Write a line without blocking. A line break is added. Thread-safe."""
        data = _encode(line)
        with self._lock:
            self._unwritten += 1
            if self._thread is None:
                with suppress(RuntimeError):  # the system lacks the resources now
                    self._thread = start_thread(self._run, self._name)
            # a line above the limit is accepted when the buffer is empty
            if self._closing or self._thread is None or (self._size and self._size + len(data) > LIMIT):
                self._dropped += 1
                self._stats[f"lines_dropped:{self._reason}"] += 1
            else:
                self._put(data)

    def close(self, within: float) -> int:
        """Accept no more lines, flush for up to ``within`` seconds, and return the number of lost lines."""
        with self._lock:
            self._closing = True
            self._put(b"")
            self._queue.put(None)
        if self._thread is not None:
            self._thread.join(within)
        return self._unwritten

    def _put(self, data: bytes) -> None:
        self._queue.put((self._dropped, data))
        self._size, self._dropped = self._size + len(data), 0

    def _run(self) -> None:
        missing = 0
        for dropped, data in iter(self._queue.get, None):
            missing += dropped
            is_written = self._write(_encode(self._missing(missing)) + data if missing else data)
            with self._lock:
                self._size -= len(data)
                if is_written:
                    self._unwritten, missing = self._unwritten - missing - bool(data), 0
                elif data:
                    missing += 1
                    self._stats[f"lines_dropped:{self._reason}"] += 1
                if self._dropped and not self._size:  # report them at once, not only before the next line
                    self._put(b"")

    def _write(self, data: bytes) -> bool:
        """Write whole lines, and return whether that has succeeded."""
        if self._is_in_line:  # a line that was cut off must not spoil the next
            data = b"\n" + data
        try:
            while data:
                written = _write_some(self._descriptor, data)
                self._is_in_line, data = not data[:written].endswith(b"\n"), data[written:]
        except OSError as error:
            self.problem = error
            self._stats[f"writes_failed:{self._reason}"] += 1
            if self._complaints is not None and error.errno not in self._reported_errors:
                self._reported_errors.add(error.errno)
                self._complaints.write(f"rapid agent: cannot write to {self._name}: {error.strerror}")
            return False
        self.problem = None
        return True


def _encode(line: str) -> bytes:
    return line.encode(errors="backslashreplace") + b"\n"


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

    @override
    def writable(self) -> bool:
        return True

    @override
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
