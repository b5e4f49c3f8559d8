"""Locks on names that are known only at run time. docs/internals/lock-proof.md has the rules and their
proof.
"""
