"""The tasks that shared clients start for themselves at their first use, and never start again.

Cancelling them with the work that happened to come first would break the client for the whole process. They
run none of the application's code, so they need no lease. docs/reference/compatibility.md lists them.
"""

import sys
from types import FrameType

STARTERS = {
    "AsyncPeriodicExecutor.open": "pymongo.periodic_executor",  # the monitors of the servers
    "AIOKafkaConnection._create_reader_task": "aiokafka.conn",  # the reader of a new connection
    "Client._init_request_sub": "nats.aio.client",  # the receiver of all replies
    "JetStreamContext._init_async_reply": "nats.js.client",  # the receiver of all acknowledgements
}
"""The functions that start such tasks, each with its module. The task's own coroutine would not do, because
NATS uses the same one for the application's subscriptions."""


def is_starting_client_task() -> bool:
    """Return whether one of ``STARTERS`` is among the callers."""
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if (module := STARTERS.get(frame.f_code.co_qualname)) and module == frame.f_globals.get("__name__"):
            return True
        frame = frame.f_back
    return False
