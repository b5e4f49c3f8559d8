"""Signal handlers for programs in virtual time."""

import asyncio
import signal

import rapid


def cancel_at_sigterm():
    """Let a stop cancel the calling task, so that its contexts exit. The library's own handler exits none."""
    # the table of availability runs the last release too, whose stop always cancels
    if rapid.__version__ != "0.14.0":
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
