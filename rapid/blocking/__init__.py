"""The library for threads: what :mod:`rapid` has for event loops, with calls that wait."""

from rapid import deprecated
from rapid.blocking.locking import locks
from rapid.blocking.member import Changes, Cluster
from rapid.blocking.messaging import messages
from rapid.blocking.work import schedule, shards, singleton

__all__ = ["Changes", "Cluster", "locks", "messages", "schedule", "shards", "singleton"]

deprecated.install(__name__)
