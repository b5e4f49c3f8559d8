"""The one hand-off of a stopping member, for the contexts that are still open. Every ending waits for it."""

from concurrent.futures import Future
from contextlib import suppress
from enum import Enum, auto
lazy from asyncio import AbstractEventLoop

from rapid._member.runtime.leave_budget import shortest_leave
from rapid._member.runtime.services.stop import Stop
lazy from rapid._member.runtime.services import Services

type Wait = tuple[Future[None], float]
"""The end of one context's hand-off, and the most seconds to wait for it."""


class Ending(Enum):
    """Why a member stops. That decides only how long it waits."""

    CLOSE = auto()
    """The program has called ``leave()``, or has exited the member's block."""
    SIGTERM = auto()
    """The signal ends the process, whose event loops may be blocked."""
    PROCESS_EXIT = auto()
    """The program is over, so an event loop that has stopped will not run again."""


def begin_hand_off(services: Services, ending: Ending) -> list[Wait]:
    """Begin to hand off the exclusive work, finish the calls and send the messages. Thread-safe."""
    settings, lease = services.settings, services.lease

    def can_finish(loop: AbstractEventLoop) -> bool:
        return ending is not Ending.PROCESS_EXIT or loop.is_running()

    waits: list[Wait] = []
    for context in lease.contexts:
        if (offer := context.offer) is None or not can_finish(context.loop):
            continue
        seconds = settings.leave_timeout + offer.hurry().handoff
        if ending is Ending.CLOSE:
            seconds += 2 * lease.durations.longest
        elif not offer.handoff:  # work without state can as well end with its lease
            seconds = shortest_leave(settings)
        waits.append((context.retire(), seconds))
    # the work may publish until it has ended
    work = [end for end, _ in waits]
    longest = max([settings.stop_timeout / 2, *(seconds for _, seconds in waits)])
    for finish, loop in services.shared(Stop).finishers.copy().items():
        if can_finish(loop):
            with suppress(RuntimeError):  # its event loop is closed
                waits.append((finish(work), longest))
    return waits


def has_work(services: Services) -> bool:
    """Return whether :func:`begin_hand_off` has anything to do."""
    return bool(services.shared(Stop).finishers) or any(one.offer for one in services.lease.contexts)
