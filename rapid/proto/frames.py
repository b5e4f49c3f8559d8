"""Frames, the units of a stream. A frame contains several messages, or one piece of a large message."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator

from rapid.errors import WireError
from rapid.overlay.member import Endpoint
from rapid.proto import rapid_pb2 as pb
from rapid.proto import values
from rapid.proto.assembly import Assembly, Steps, assembly, read_header
from rapid.proto.codec import FRAME_LIMIT, FRAME_OVERHEAD, UNREADABLE, decode
from rapid.proto.pieces import Encoded, LargeMessage
from rapid.proto.values import CHUNK, COUNT, FRAME, MEMORY, ROOM, SENDER, SIZE
from rapid.protocol.messages import Header, Message

__all__ = [
    "BATCH_LIMIT",
    "FRAME_LIMIT",
    "FRAME_OVERHEAD",
    "GOSSIP_LIMIT",
    "HELD_LIMIT",
    "MEMORY_LIMIT",
    "MESSAGE_LIMIT",
    "ByteBudget",
    "FrameReader",
    "FrameWriter",
    "accept_all",
    "is_accepted",
]

MESSAGE_LIMIT = 16 * 1024 * 1024
"""The maximum size of a message over all its pieces, in bytes. 10,000 members with 1 KiB of metadata each
take 12 MiB."""
GOSSIP_LIMIT = 4 * MESSAGE_LIMIT
"""The maximum size of a gossip batch, in bytes. It can be higher because each piece is delivered at once."""
MEMORY_LIMIT = 64 * 1024 * 1024
"""The approximate maximum memory of one decoded message, in bytes."""
HELD_LIMIT = MEMORY_LIMIT
"""The maximum memory of the unfinished messages of all streams that share a :class:`ByteBudget`, in bytes."""
BATCH_LIMIT = 4096
"""The maximum number of messages in one frame."""
AT_ONCE_SIZE = 16 * 1024
AT_ONCE_COUNT = 256
"""The maximum bytes and messages of a frame to read in one step. A single larger message is read whole."""

_ITEM_OVERHEAD = 6
_GOSSIP = pb.Message.DESCRIPTOR.fields_by_name["gossip_batch"].number


class FrameWriter:
    """Packs the encoded messages for one stream into frames of at most ``limit`` bytes.

    Check messages with :func:`is_accepted` first: the reader ends the stream when one is too large.
    """

    def __init__(self, sender: Endpoint, limit: int) -> None:
        self._sender: Endpoint | None = sender
        self._limit = limit - FRAME_OVERHEAD

    def frames(self, queue: deque[Encoded]) -> Iterator[bytes]:
        """Yield frames until the queue is empty, including messages that are added meanwhile.

        Raises ValueError for a message that is too large for a frame and was not divided into pieces.
        """
        while queue:
            first = queue[0]
            if isinstance(first, LargeMessage):
                queue.popleft()
                yield from self._chunks(first)
                continue
            batch: list[bytes] = []
            room = self._limit
            while queue and len(batch) < BATCH_LIMIT:
                encoded = queue[0]
                if isinstance(encoded, LargeMessage) or len(encoded) > room:
                    break
                batch.append(encoded)
                queue.popleft()
                room -= len(encoded) + _ITEM_OVERHEAD
            if not batch:
                raise ValueError(
                    f"a message of {len(first)} bytes must be divided into pieces of {self._limit}"
                )
            yield self._frame(messages=batch)

    def _chunks(self, message: LargeMessage) -> Iterator[bytes]:
        last = len(message.pieces) - 1
        for number, part in enumerate(message):
            header = None if number else message.header
            yield self._frame(chunk=pb.Chunk(header=header, part=part, last=number == last))

    def _frame(self, *, messages: list[bytes] | None = None, chunk: pb.Chunk | None = None) -> bytes:
        frame = pb.Frame(messages=messages, chunk=chunk)
        if self._sender is not None:
            frame.sender.CopyFrom(values.endpoint(self._sender))
            self._sender = None
        return frame.SerializeToString()


def is_accepted(message: Encoded) -> bool:
    """Return whether a reader accepts a message of this size."""
    if isinstance(message, LargeMessage) and message.header.kind == _GOSSIP:
        return message.size <= GOSSIP_LIMIT
    return len(message) <= MESSAGE_LIMIT


class ByteBudget:
    """Limits the memory of unfinished messages, in bytes. Any number of streams may share one."""

    __slots__ = ("_limit", "size")

    def __init__(self, limit: int = HELD_LIMIT) -> None:
        self._limit = limit
        self.size: int = 0

    def reserve(self, size: int) -> bool:
        """Reserve memory. Return False, and reserve nothing, when that would exceed the limit."""
        if self.size + size > self._limit:
            return False
        self.size += size
        return True

    def release(self, size: int) -> None:
        """Release reserved memory."""
        self.size -= size


def accept_all(_: Header) -> str | None:
    """Return no reason to refuse a large message: the default header check of :class:`FrameReader`."""
    return None


class FrameReader:
    """Reads the frames that a :class:`FrameWriter` has made. Readers that share ``held`` share its limit.

    ``refusal`` is called with the header of each large message, before any of it is read. When it returns a
    reason, all pieces of the message are skipped.

    Call :meth:`close` at the end, to release the memory that an unfinished message has reserved.
    """

    def __init__(
        self,
        frame_limit: int,
        message_limit: int = MESSAGE_LIMIT,
        held: ByteBudget | None = None,
        refusal: Callable[[Header], str | None] = accept_all,
        memory_limit: int = MEMORY_LIMIT,
    ) -> None:
        self.sender: Endpoint | None = None
        self._frame_limit = frame_limit
        self._message_limit = message_limit
        self._memory_limit = memory_limit
        self._held = held or ByteBudget()
        self._refusal = refusal
        self._assembly: Assembly | None = None
        """The unfinished message; None when there is none, or when its remaining pieces are skipped."""
        self._charged = 0
        self._room = 0
        self.unfinished = False
        """Whether more pieces of a message are expected."""

    def messages(self, data: bytes, rejected: Callable[[WireError], None]) -> list[Message]:
        """Read a frame in one go, and return all messages that it completes."""
        return [message for step in self.steps(self.open(data), rejected) for message in step]

    def open(self, data: bytes) -> pb.Frame:
        """Parse a frame and set :attr:`sender`, without reading the messages.

        Raises :class:`WireError` when the frame is malformed: the stream must then be closed.
        """
        if len(data) > self._frame_limit:
            raise WireError(SIZE)
        frame = pb.Frame()
        try:
            frame.ParseFromString(data)
        except UNREADABLE as error:
            raise WireError(FRAME) from error
        sender = values.read_endpoint(frame.sender) if frame.HasField("sender") else self.sender
        if sender is None or (self.unfinished and sender != self.sender):
            raise WireError(SENDER)
        if len(frame.messages) > BATCH_LIMIT:
            raise WireError(COUNT)
        self.sender = sender
        return frame

    def decoded(self, items: Iterable[bytes], rejected: Callable[[WireError], None]) -> list[Message]:
        """Decode messages of the last opened frame; the error of a malformed one is passed to
        ``rejected``."""
        assert self.sender is not None, "open() refuses a frame without a sender"
        messages = []
        for item in items:
            try:
                messages.append(decode(item, self.sender))
            except WireError as error:
                rejected(error)
        return messages

    def steps(self, frame: pb.Frame, rejected: Callable[[WireError], None]) -> Steps:
        """Read an opened frame in steps of bounded duration; each yields the messages that it completes.

        A message that is malformed or takes too much memory is skipped, and its error passed to ``rejected``.
        Raises :class:`WireError` when a piece belongs to no message: the stream must then be closed.
        """
        for batch in _batches(frame.messages):
            yield self.decoded(batch, rejected)
        if frame.HasField("chunk"):
            yield from self._add(frame.chunk, rejected)

    def close(self) -> None:
        """Discard the unfinished message, if any, and release its memory."""
        self._drop()
        self.unfinished = False

    def _add(self, chunk: pb.Chunk, rejected: Callable[[WireError], None]) -> Steps:
        """Read one piece. An error in the message itself discards only that message; the stream continues."""
        if chunk.HasField("header"):
            most = self._message_limit * (
                GOSSIP_LIMIT // MESSAGE_LIMIT if chunk.header.kind == _GOSSIP else 1
            )
            if self.unfinished or not 0 < chunk.header.size <= most:
                raise WireError(CHUNK)
            self._room = chunk.header.size
            self.unfinished = True
            self._begin(chunk.header, rejected)
        if not self.unfinished or not chunk.part or len(chunk.part) > self._room:
            raise WireError(CHUNK)
        self._room -= len(chunk.part)
        if self._assembly is not None:
            try:
                yield from self._add_piece(self._assembly, chunk)
            except WireError as error:
                rejected(error)
                self._drop()
        if chunk.last:
            self.close()

    def _begin(self, raw: pb.Header, rejected: Callable[[WireError], None]) -> None:
        """Start assembling a large message, unless its header is malformed or refused."""
        assert self.sender is not None, "open() refuses a frame without a sender"
        try:
            header = read_header(raw, self.sender)
        except WireError as error:
            rejected(error)
            return
        if self._refusal(header) is None:
            self._assembly = assembly(header)

    def _add_piece(self, unfinished: Assembly, chunk: pb.Chunk) -> Steps:
        """Add a piece, charge its memory to the budget, and finish the message after the last one."""
        yield from unfinished.add(chunk.part)
        grown = unfinished.memory - self._charged
        if unfinished.memory > self._memory_limit:
            raise WireError(MEMORY)
        if not self._held.reserve(grown):
            raise WireError(ROOM)
        self._charged += grown
        if chunk.last:
            yield from unfinished.finish()

    def _drop(self) -> None:
        self._held.release(self._charged)
        self._assembly, self._charged = None, 0


def _batches(messages: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Group a frame's messages into batches that can each be read in one step."""
    batch: list[bytes] = []
    room = AT_ONCE_SIZE
    for item in messages:
        if batch and (len(item) > room or len(batch) >= AT_ONCE_COUNT):
            yield batch
            batch, room = [], AT_ONCE_SIZE
        batch.append(item)
        room -= len(item)
    if batch:
        yield batch
