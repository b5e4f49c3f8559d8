"""Runs a ``Cluster`` in a real process: its thread, its transport and its services."""
