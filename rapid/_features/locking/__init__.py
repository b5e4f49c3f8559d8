"""Distributed locks on names that are known only at run time.

A *claim* is one request for a lock, from its creation until its release. The *grantor*, or lock server, polls
each member for a *report* of its claims, and answers each claim with a *verdict*: a grant or a refusal.

docs/internals/lock-proof.md has the rules and their proof.
"""
