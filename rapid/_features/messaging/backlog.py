"""The published messages that some listener has not confirmed yet."""

from rapid._base.concurrency.originals import Lock

OVERHEAD = 128
"""Bytes added to each queued message's size, so that the limit also bounds the number of empty ones."""
BATCH_MESSAGES = 2048
BATCH_BYTES = 256 * 1024
"""A batch of messages is full at this many bytes, or at ``BATCH_MESSAGES`` messages."""


class Backlog:
    """The queue of outgoing messages, numbered and shared by all listeners. Thread-safe.

    Beyond ``limit`` bytes the oldest messages are dropped. The newest always stays, so that a later batch
    reveals each gap.
    """

    def __init__(self, limit: int, start: int = 0) -> None:
        self.start = self.end = start
        """The numbers of the oldest message and of the next one."""
        self._limit = limit
        self._size = 0
        self._payloads: dict[int, bytes] = {}
        self._lock = Lock()

    def append(self, payload: bytes) -> None:
        with self._lock:
            self._payloads[self.end] = payload
            self.end += 1
            self._size += len(payload) + OVERHEAD
            while self._size > self._limit and len(self._payloads) > 1:
                self._drop_oldest()

    def read(self, position: int) -> tuple[int, list[bytes]]:
        """Return the next batch of queued messages from ``position`` on, with the number of its first."""
        with self._lock:
            first, size, batch = max(position, self.start), 0, list[bytes]()
            for number in range(first, min(self.end, first + BATCH_MESSAGES)):
                payload = self._payloads[number]
                size += len(payload)
                if batch and size > BATCH_BYTES:
                    break
                batch.append(payload)
            return first, batch

    def release(self, position: int) -> None:
        """Forget the messages before this position."""
        with self._lock:
            if position == self.end:  # at once, and a dict does not shrink otherwise
                self._payloads.clear()
                self.start, self._size = position, 0
            while self.start < position:
                self._drop_oldest()

    def _drop_oldest(self) -> None:
        self._size -= len(self._payloads.pop(self.start)) + OVERHEAD
        self.start += 1
