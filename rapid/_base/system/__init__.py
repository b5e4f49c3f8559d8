"""The differences between Linux, macOS and Windows in files, file locks, processes and pipes.

The other such places are ``runtime/gil/`` and ``runtime/sigterm.py``, ``concurrency/`` for loops and waits,
and ``bench/machine.py`` for measurements. Code that needs Unix imports from :mod:`.unix`.
"""

import sys

SLOWEST_REFUSAL = 3.0
"""Seconds within which a connection to a closed port fails. Windows first retries for 2 s, also on loopback.
Every system allows for that, so that Linux can test it."""


def name_system() -> str:
    """Return the name of this system, such as Linux, macOS or Windows."""
    return {"linux": "Linux", "darwin": "macOS", "win32": "Windows"}.get(sys.platform, sys.platform)
