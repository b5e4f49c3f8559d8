"""Re-exports standard modules for Unix-only code, such as ``rapid run``, so that mypy passes for Windows.

They are unchanged, and mypy checks their use for Linux and macOS. Only for Windows do they have no types.
"""

import sys
from typing import TYPE_CHECKING, Any

__all__ = ["faulthandler", "os", "select", "signal", "socket"]

if TYPE_CHECKING and sys.platform == "win32":
    faulthandler: Any
    os: Any
    select: Any
    signal: Any
    socket: Any
else:
    import faulthandler
    import os
    import select
    import signal
    import socket
