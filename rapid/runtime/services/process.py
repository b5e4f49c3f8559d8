"""What the members of a process have done to it, for adapters that share it with a server."""

from rapid.runtime.loop_thread import is_forked
from rapid.runtime.sigterm import is_own as is_own_handler

__all__ = ["is_forked", "is_own_handler"]
