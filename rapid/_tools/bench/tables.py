"""The one place where results become text: the titles of quantities, numbers, and Markdown tables."""

from collections.abc import Iterable, Sequence
from statistics import median

from rapid._tools.bench.experiments import COLD, NOISE

NOTHING = "–"  # noqa: RUF001 - an en dash is intended
HEADINGS = {
    "bootstrap": "Forming a cluster from running processes",
    COLD: "Starting processes and forming a cluster",
    "crash": "Removing killed members",
    "freeze": "Removing frozen members",
    "idle": "The cost of an idle cluster",
    "churn": "Restarting one member after another",
    "loss-in": "One member loses 80 % of its inbound packets",
    "loss-out": "One member loses 80 % of its outbound packets",
    "flipflop-in": "One member's inbound link fails and recovers repeatedly",
    "flipflop-out": "One member's outbound link fails and recovers repeatedly",
    **{name: f"Every link loses {percent} % of its packets" for name, percent in NOISE.items()},
}
"""The heading of each experiment. The experiment of a script has only its name."""
TITLES = {
    "bootstrap_seconds": "seconds to form the cluster",
    "bootstrap_sizes": "different view sizes seen",
    "start_cpu_ms": "CPU ms of a start",
    "cpu_with_starts": "CPU s, with the starts",
    "crash_seconds": "seconds until all survivors agree",
    "crash_views": "most view changes of a survivor",
    "crash_sizes": "different view sizes seen afterwards",
    "idle_cpu": "CPU, % of a core",
    "idle_bytes": "bytes/s",
    "idle_packets": "packets/s",
    "idle_views": "view changes",
    "restart_seconds": "seconds per restart",
    "restart_views": "views per restart",
    "least_size": "least size",
    "is_exact": "only the faulty one removed, by all (1) or not (0)",
    "removed_by": "others that removed it, %",
    "removal_seconds": "seconds until all others removed it",
    "fault_views": "most view changes of a healthy member",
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
