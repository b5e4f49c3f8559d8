"""The one place where results become text: the titles of quantities, numbers, and Markdown tables."""

from collections.abc import Iterable, Sequence
from statistics import median

NOTHING = "–"  # noqa: RUF001 - an en dash is intended
TITLES = {
    "bootstrap_seconds": "seconds until all see all",
    "bootstrap_sizes": "distinct sizes",
    "start_cpu_ms": "CPU ms of a start",
    "cpu_with_starts": "CPU s, with the starts",
    "crash_seconds": "seconds until all survivors agree",
    "crash_views": "view changes of a survivor, most",
    "crash_sizes": "distinct sizes after",
    "idle_cpu": "CPU, % of a core",
    "idle_bytes": "B/s",
    "idle_packets": "packets/s",
    "idle_views": "view changes",
    "restart_seconds": "seconds per restart",
    "restart_views": "views per restart",
    "least_size": "least size",
    "is_exact": "only the faulty one removed, by all (1) or not (0)",
    "removed_by": "others that removed it, %",
    "removal_seconds": "seconds until all others removed it",
    "fault_views": "view changes of another, most",
    "healthy_removed": "healthy members removed by others",
    "healthy_removals": "removals of healthy members",
    "removed_by_faulty": "healthy members removed by the faulty one",
    "rings_held": "rings it holds of another, most",
    "is_whole": "whole again (1) or not (0)",
    "repair_seconds": "seconds from the repair until whole",
    "cpu_seconds": "CPU s, all together",
    "kilobytes": "kB, all together",
    "packets": "packets, all together",
    "rss_mb": "RSS, MB per member",
    "pss_mb": "PSS, MB per member",
    "others_cpu": "others' CPU, % of the machine",
}


def find_title(quantity: str) -> str:
    """Return the column title of a measured quantity, or its identifier if it has no title."""
    return TITLES.get(quantity, quantity)


def format_number(value: float, digits: int = 3) -> str:
    """Format this many significant digits, or all digits before the point. Never use an exponent."""
    if value == int(value):
        return f"{value:,.0f}"
    exponent = int(f"{value:.{digits - 1}e}".partition("e")[2])
    return f"{value:,.{min(max(0, digits - 1 - exponent), 3)}f}"


def spread(values: Sequence[float], digits: int = 3) -> str:
    """Format the median, with minimum and maximum if there are several values, or a dash if none."""
    if not values:
        return NOTHING
    middle, least, most = (format_number(pick(values), digits) for pick in (median, min, max))
    return middle if len(values) == 1 else f"{middle} ({least} to {most})"


def format_markdown(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format a header and rows as a Markdown table."""
    escaped = ([cell.replace("|", r"\|") for cell in row] for row in (header, *rows))
    head, *body = (f"| {' | '.join(row)} |" for row in escaped)
    return "\n".join([head, "|" + "---|" * len(header), *body])
