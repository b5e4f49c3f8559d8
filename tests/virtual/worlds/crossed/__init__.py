"""Worlds whose members all run locks, shards, a singleton, a schedule and messages that use each other.

They must keep the promises of ``ledger.py``. Without ``cancel_tasks``, a task that a lock's body or a tick
starts must also survive, unless that work loses its lease, or the tick is interrupted.
"""
