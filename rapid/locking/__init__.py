"""Locks on names that are known only at run time. docs/locks.md has the rules and their proof."""
