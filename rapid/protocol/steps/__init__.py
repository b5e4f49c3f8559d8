"""The behaviour of each state of a process: one module with its handlers of messages and its timers."""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from rapid.protocol.membership import Membership
from rapid.protocol.messages import JoinRequest
from rapid.protocol.parts import Parts
from rapid.protocol.states import Closed, Departing, Joining, New, Rejoining
from rapid.protocol.steps import common, departing, joiner, member
from rapid.protocol.steps.common import Handler


class Steps(NamedTuple):
    """The handlers of one state by kind of message, and the function that handles its timers."""

    handlers: Mapping[type[Any], Handler]
    wake: Callable[[Parts, Any, float], None] | None = None


STEPS: dict[type[Any], Steps] = {
    New: Steps(common.HANDLERS | {JoinRequest: common.on_early_join_request}),
    Joining: Steps(common.HANDLERS | joiner.HANDLERS, joiner.wake),
    Rejoining: Steps(common.HANDLERS | joiner.HANDLERS | joiner.EVICTED_HANDLERS, joiner.wake_evicted),
    Membership: Steps(common.HANDLERS | member.HANDLERS, member.wake),
    Departing: Steps(common.HANDLERS | departing.HANDLERS, departing.wake),
    Closed: Steps(common.HANDLERS),
}
"""A state ignores the kinds of messages that it has no handler for."""
