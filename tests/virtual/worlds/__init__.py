"""Random worlds of real members in virtual time, checked as a user sees them: python -m
tests.virtual.worlds.
"""
