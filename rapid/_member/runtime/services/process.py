"""Facts about this process and its host, for the adapters that create members."""

from rapid._member.process.loop_thread import is_forked
from rapid._member.process.servers import observe_stop_signals
from rapid._member.seeding.own_host import is_local

__all__ = ["is_forked", "is_local", "observe_stop_signals"]
