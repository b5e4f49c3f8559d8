"""The owner's side of calls to an item: runs the application's ``handle`` under the item's lease."""

import asyncio
from collections.abc import Callable, Mapping

from rapid._base.isolation import isolate
from rapid._features.work.calls import HOLD, NOT_READY, RAISED, RESULT, Request, call_service, check_bytes
from rapid._features.work.on_thread import Abandoned
from rapid._features.work.origin import Origin
from rapid._member.process.clock import clock
from rapid._member.runtime.services.stop import handler_task
from rapid.errors import LeaseLost
from rapid.views.hashing import RingKey
lazy from rapid._features.work.reporter import Reporter
lazy from rapid._features.work.state import ContextState
lazy from rapid._features.work.term import Term
lazy from rapid._member.runtime.services.calls import Payload
lazy from rapid.overlay.member import Endpoint

ERROR_LIMIT = 1000
"""The maximum number of characters of a handler's exception that are sent to the caller."""


class Handlers[Key: RingKey]:
    """Answers calls to the items that this member owns, by running the application's ``handle``.

    Args:
        context: The state of the context.
        reporter: Reports the handler's errors.
        terms: The terms of the owned items.
        lost: The newest unfinished term of each item that has moved away, by the item's id on the wire.
    """

    def __init__(
        self,
        context: ContextState[Key],
        reporter: Reporter,
        terms: Mapping[Key, Term[Key]],
        lost: Mapping[bytes, Term[Key]],
    ) -> None:
        self._context = context
        self._reporter = reporter
        self._terms = terms
        self._lost = lost

    def serve(self) -> Callable[[], None]:
        """Start serving calls, and return a function that stops serving them."""
        job = self._context.job
        if job.handle is None:
            return lambda: None
        service = call_service(job.kind, job.name)
        return self._context.services.calls.serve_uncopied(service, self._answer, self._describe)

    def _describe(self, data: Payload) -> str:
        name, job = Request.read_name(data), self._context.job
        item = term.item if (term := self._lost.get(name)) else self._context.owned.get(name)
        return f"shard {item!r} of {job}" if job.kind == "shards" and item is not None else str(job)

    async def _answer(self, sender: Endpoint, data: Payload) -> bytes:
        context, request = self._context, Request.decode(data)
        if context.budget.defers_calls and request.origin is None and sender != context.services.endpoint:
            return NOT_READY  # the caller tries again, here or at the next owner

        def is_decided() -> bool:
            is_current = context.view is None or context.view.version >= request.version
            return self._find_term(request) is not None or (is_current and request.name not in context.owned)

        if (term := self._find_term(request)) is None:
            await context.ready.until(is_decided, clock() + min(HOLD, request.hold))
            if (term := self._find_term(request)) is None:
                return NOT_READY
        origin = request.origin or Origin(context.token.version)
        with isolate():
            return await self._run_handler(term, request.payload, origin, sender)

    def _find_term(self, request: Request) -> Term[Key] | None:
        """Return the term (this member's ownership of the item) that can serve a request now, if any."""
        context = self._context
        item = context.owned.get(request.name)
        if item is not None and (term := self._terms.get(item)) and term.serving and context.has_lease:
            return term
        if request.origin and (term := self._lost.get(request.name)) and term.takes_nested(request.origin):
            return term
        return None

    async def _run_handler(self, term: Term[Key], payload: bytes, origin: Origin, sender: Endpoint) -> bytes:
        task, handle = asyncio.current_task(), self._context.job.handle
        assert task is not None, "each request has a task"
        assert handle is not None, "only a context with a handler takes calls"
        handler_task.set(task)
        term.tasks[task] = False
        term.calls[task], term.callers[task] = origin, sender
        try:
            response = await term.call(handle, payload, term.token, origin=origin)
            return b"".join((RESULT, check_bytes("the response", response)))  # it copies without the GIL
        except Abandoned:
            term.report_overrun()
            raise
        except LeaseLost:
            raise  # like a cancellation: the caller learns that the outcome is unknown
        except Exception as error:
            self._reporter.handler_failed(term.item, error)
            return RAISED + f"{type(error).__name__}: {error}"[:ERROR_LIMIT].encode(errors="replace")
        finally:
            del term.calls[task], term.callers[task], term.tasks[task]
