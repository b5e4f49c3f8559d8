"""Carries the context of the code that logs a record to the thread on which its handlers run.

Filters, structlog's processors and monitoring tools read the request, the user and the trace from context
variables.
"""

import logging
from collections.abc import Callable
from contextlib import nullcontext
from contextvars import Context, copy_context
from functools import partial

from rapid._base.isolation import isolate

OF_WORK = "rapid."
"""The name prefix of the context variables that tie code to a lease. Log handlers do not inherit these, so
that a task that a handler starts is not cancelled with the work that logged.
"""


def bind_context(emit: Callable[[], None], level: int) -> Callable[[], None]:
    """Return a function that calls ``emit`` with the current context variables, on any thread."""
    # Errors get a copy of Sentry's scope, since the caller may set another user before they are emitted.
    # Lower levels share the scope, so that they add breadcrumbs to it.
    with isolate() if level >= logging.ERROR else nullcontext():
        return partial(Context().run, _emit_in, copy_context(), emit)


def _emit_in(context: Context, emit: Callable[[], None]) -> None:
    for variable, value in context.items():
        if not variable.name.startswith(OF_WORK):
            variable.set(value)
    emit()
