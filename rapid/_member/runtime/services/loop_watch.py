"""Detects a blocked event loop for the contexts that have no ``hung_after`` of their own."""

import asyncio
from contextvars import copy_context
from logging import ERROR, WARNING

from rapid._base.log import log
from rapid._member.runtime.services.survey import LOCKS_PREFIX
lazy from rapid._member.runtime.services import Services

__all__ = ["LoopWatch"]

HUNG_AFTER = 10.0
INTERVAL = 1.0


class LoopWatch:
    """Reports in the member's status when the calling event loop hangs. Checks from the library's thread."""

    def __init__(self, services: Services, context: str) -> None:
        self._services, self._context = services, context
        self._loop, self._variables = asyncio.get_running_loop(), copy_context()
        self._unanswered = 0
        """The consecutive checks that the loop has not answered. A suspended process makes no checks."""
        self._is_hung = self._is_stopped = False
        services.call_later(INTERVAL, self._check)

    def stop(self) -> None:
        """End the checks. Thread-safe."""
        self._is_stopped = True
        self._services.call(lambda: self._services.report_hang(self, None))

    def _check(self) -> None:
        services = self._services
        if self._is_stopped:
            return
        if not self._unanswered:
            try:
                self._loop.call_soon_threadsafe(
                    services.call, self._on_answer, context=self._variables.copy()
                )
            except RuntimeError:  # the loop is closed
                return
        elif not self._is_hung and self._unanswered * INTERVAL >= HUNG_AFTER and not self._has_own_limit():
            self._is_hung = True
            services.count("event_loop_hangs")
            services.report_hang(self, f"the event loop of {self._context} does not respond")
            log.report(
                ERROR,
                "the event loop of a block does not respond: its work stands still",
                block=self._context,
                seconds=HUNG_AFTER,
                move_when_hung=False,
            )
        self._unanswered += 1
        services.call_later(INTERVAL, self._check)

    def _on_answer(self) -> None:
        self._unanswered = 0
        if self._is_hung:
            self._is_hung = False
            self._services.report_hang(self, None)
            log.report(WARNING, "the event loop of a block responds again", block=self._context)

    def _has_own_limit(self) -> bool:
        """Return whether the member runs a singleton or shards, which have their own timeout for a hang."""
        contexts = (work.status() for work in self._services.lease.work)
        return any(
            context.kind != "locks" and not context.name.startswith(LOCKS_PREFIX) for context in contexts
        )
