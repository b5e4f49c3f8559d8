"""Lets probes overtake the other messages of a busy member, so that a backlog does not look like a
failure."""

from collections import deque
from collections.abc import Callable, Hashable

from rapid.protocol.messages import GossipBatch, LeaseMessage, Message, Probe, ProbeAck

SLICE = 64
"""The number of messages other than probes after which the event loop gets a turn to read new probes."""
LIMIT = 4096
"""The most queued messages. One more makes the inbox handle the whole queue at once, which slows the senders
down as if there were no inbox."""
FEW_ALERTS = 16
"""The most alerts and consensus messages in a gossip batch that may be queued. It bounds the memory."""

type Received = tuple[Message, Hashable]


class Inbox:
    """Queues received messages so that probes and their answers overtake a backlog.

    Other messages keep their order, and only a limited number is handled in each turn of the event loop.
    ``handle`` gets each message with the token that was passed to :meth:`put`. ``call_soon`` runs a function
    in the loop's next turn.
    """

    def __init__(
        self, handle: Callable[[list[Received]], None], call_soon: Callable[[Callable[[], None]], object]
    ) -> None:
        self._handle = handle
        self._call_soon = call_soon
        self._waiting: deque[Received] = deque()
        self._room = SLICE
        """How many more messages this turn of the loop may handle. At 0, the next turn is scheduled."""

    def put(self, messages: list[Message], token: Hashable) -> None:
        """Handle the messages of one frame, or queue them."""
        ready: list[Received] = []
        for message in messages:
            if isinstance(message, Probe | ProbeAck):
                ready.append((message, token))
            elif self._room:
                ready.append((message, token))
                self._room -= 1
                if not self._room:
                    self._call_soon(self._continue)
            elif len(self._waiting) < LIMIT and _is_small(message):
                self._waiting.append((message, token))
            else:
                ready += (*self._waiting, (message, token))
                self._waiting.clear()
        if ready:
            self._handle(ready)

    def _continue(self) -> None:
        ready = [self._waiting.popleft() for _ in range(min(len(self._waiting), SLICE))]
        self._room = SLICE - len(ready)
        if not self._room:
            self._call_soon(self._continue)
        if ready:
            self._handle(ready)


def _is_small(message: Message) -> bool:
    """Return whether a message may be queued: a lease message, or a short gossip batch without metadata."""
    if not isinstance(message, GossipBatch):
        return isinstance(message, LeaseMessage)
    statements = len(message.prepares) + len(message.promises) + len(message.accepts) + len(message.votes)
    if message.proposals or message.writes or len(message.alerts) + statements > FEW_ALERTS:
        return False
    return not any(alert.subject.metadata for alert in message.alerts)
