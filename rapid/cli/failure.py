"""Reports the error that ends a command."""

import sys

from rapid._tools.agent.printable import printable


def fail(command: str, problem: object, status: int) -> int:
    """Print an error and return the exit status."""
    print(f"rapid {command}: {printable(problem)}", file=sys.stderr)
    return status
