"""Checks that a simulated cluster fits into memory. The size limit of real clusters does not apply."""

lazy from rapid._tools.bench.machine import read_machine

MEMBER_BYTES = 250
"""A lower bound on the memory of one simulated member, in bytes."""


def check_size(nodes: int) -> str | None:
    """Return why so many members cannot be simulated on this machine, or None."""
    try:
        machine = read_machine()
    except ImportError, OSError:  # a simulation needs neither psutil nor /proc
        return None
    memory = max(machine.memory, machine.available)  # the second includes swap
    if nodes * MEMBER_BYTES <= memory:
        return None
    return (
        f"{nodes:,} members do not fit into this machine's {memory / 1e9:.1f} GB of memory:"
        f" each takes more than {MEMBER_BYTES} bytes"
    )
