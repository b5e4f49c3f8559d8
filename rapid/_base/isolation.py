"""Isolates Sentry's scopes, so that data of one call, message or request stays out of the next one's reports.

A copy of a ``contextvars`` context is not enough: Sentry keeps the user, the tags and the request in mutable
scopes, which all copies share.
"""

import sys
from contextlib import AbstractContextManager, nullcontext
from typing import Any

_NOTHING = nullcontext()


def find_sentry() -> Any:
    """Return the module ``sentry_sdk`` if the application has set it up, or None. It is never imported."""
    sentry = sys.modules.get("sentry_sdk")
    is_initialized = getattr(sentry, "is_initialized", None)  # since release 2.0
    return sentry if is_initialized is not None and is_initialized() else None


def isolate() -> AbstractContextManager[object]:
    """Return a context manager that keeps Sentry data set inside it, such as tags, out of later reports."""
    return _NOTHING if (sentry := find_sentry()) is None else sentry.isolation_scope()
