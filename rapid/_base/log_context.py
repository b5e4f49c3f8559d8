"""Carries the context of the code that logs a record to the thread on which its handlers run.

Filters, structlog's processors and monitoring tools read the request, the user and the trace from context
variables.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import nullcontext
from contextvars import Context, copy_context
from functools import partial

from rapid._base.isolation import isolate

OF_WORK = "rapid."
"""Begins the name of each variable that ties code to a lease. A handler is no part of the work that has
logged, so a task that it starts must not end with that work."""


def bind_context(emit: Callable[[], None], level: int) -> Callable[[], None]:
    """Return a function that emits a record in the present context, on any thread."""
    # the caller may name another user before its error is emitted; lesser records leave it breadcrumbs
    with isolate() if level >= logging.ERROR else nullcontext():
        return partial(Context().run, _emit_in, copy_context(), emit)


def _emit_in(context: Context, emit: Callable[[], None]) -> None:
    for variable, value in context.items():
        if not variable.name.startswith(OF_WORK):
            variable.set(value)
    emit()
