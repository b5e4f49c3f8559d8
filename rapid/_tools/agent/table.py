"""Formats text tables with headers, and with styles on a terminal."""

import os
import sys
from collections.abc import Sequence

from rapid._tools.agent.printable import printable

BOLD, GREEN = "1", "32"


def styled(text: str, *styles: str) -> str:
    """Return the text with these styles on a terminal, or unchanged elsewhere and when NO_COLOR is set."""
    plain = not sys.stdout.isatty() or "NO_COLOR" in os.environ or os.environ.get("TERM") == "dumb"
    return text if plain or not styles else f"\x1b[{';'.join(styles)}m{text}\x1b[0m"


def table(headers: Sequence[str], rows: Sequence[Sequence[object]], indent: str = "") -> list[str]:
    """Return aligned lines, with the headers first. Empty columns are omitted, and cells are escaped."""
    cells = [[printable(cell) for cell in row] for row in rows]
    used = [number for number in range(len(headers)) if any(row[number] for row in cells)]
    width = {number: max(len(row[number]) for row in [headers, *cells]) for number in used}

    def line(row: Sequence[str]) -> str:
        return indent + "  ".join(f"{row[number]:<{width[number]}}" for number in used).rstrip()

    return [styled(line(headers), BOLD), *map(line, cells)]
