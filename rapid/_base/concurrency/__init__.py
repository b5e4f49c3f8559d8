"""Helpers for threads, tasks and event loops. They know nothing of members."""
