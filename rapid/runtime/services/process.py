"""What the members of a process have done to it, for adapters that share it with a server."""

from rapid.runtime.loop_thread import is_forked

__all__ = ["is_forked"]
