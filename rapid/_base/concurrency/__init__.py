"""Helpers for threads, tasks and event loops, independent of clusters."""
