"""Runs a member: its thread, its clock, its state file, and the delivery of its changes."""
