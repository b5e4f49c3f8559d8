"""Worlds whose members, settings and faults are drawn from a seed, and their checks.

One world in twenty is replayed in another process, and a run of 5,000 fails if some fault or path never
occurred. A world may end with two clusters where the manual allows that. Both may work on the same item only
while they cannot find each other, and shortly afterwards.
"""
