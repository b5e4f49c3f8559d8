"""Imports the runtime in a parent process, so that its forked children start sooner.

Imports take most of a member's start-up time, and without this module each worker repeats them.
"""

import sys
from contextlib import suppress
from importlib import import_module

_MODULES = (
    "rapid._member.runtime.member_run",
    "rapid._member.runtime.clients.run",
    "rapid._member.runtime.clients.service",
    "rapid._member.runtime.services.inline",
    "rapid._member.runtime.services.lease",
    "rapid._member.process.loop_thread",
    "rapid._member.seeding.directory",
    "rapid._member.seeding.directory_proofs",
    "rapid._member.seeding.witness",
    "rapid._member.transport.tls.credentials",
    "rapid._features.work.loop_context",
    "rapid.discovery",
    "rapid.blocking.locking",
    "rapid.blocking.messaging",
    "rapid.blocking.pool",
    "rapid.blocking.work",
    "rapid._features.locking.context",
    "rapid._features.messaging.context",
    "rapid._features.scheduling.context",
    "rapid._features.work.shards",
    "rapid._features.work.singleton",
)


def preload() -> None:
    """Import the modules that a member would otherwise import when it starts.

    Workers that are forked afterwards start their members sooner, and share the memory of these modules.

    It starts no thread and opens no connection, so it is safe to fork afterwards. Start each member after
    the fork. gRPC is imported too, so set its environment variables first. Further calls have no effect.
    """
    for module in _MODULES:
        import_module(module)
    if sys.platform == "linux":
        import_module("rapid._member.process.gil.loop")
        with suppress(ImportError, OSError, AttributeError):  # each member warns of it
            import_module("rapid._member.process.gil.system_calls")
