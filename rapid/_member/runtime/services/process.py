"""Facts about this process and its host, for the adapters that create members."""

from rapid._member.runtime.loop_thread import is_forked
from rapid._member.runtime.own_host import is_local

__all__ = ["is_forked", "is_local"]
