"""The process-wide effects of members, for adapters that share their process with a server."""

from rapid._member.runtime.loop_thread import is_forked

__all__ = ["is_forked"]
