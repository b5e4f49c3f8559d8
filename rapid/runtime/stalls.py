"""The times at which the library's thread did not run."""

from __future__ import annotations

from typing import NamedTuple


class Stall(NamedTuple):
    """One delay of the library's thread."""

    ended_at: float
    seconds: float
    is_gil: bool
    """Whether the thread waited for the GIL. Otherwise the process was suspended, or had no processor."""
