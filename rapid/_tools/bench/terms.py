"""Explains the terms of a report."""

from rapid._tools.bench.results import BUSY

_TERMS = {
    "N": "The number of members.",
    "runs": "The number of successful runs, followed by the others. Each run has a new cluster.",
    "form the cluster": "Every member has a view with all N members.",
    "view sizes": "Fewer different sizes mean a more stable view.",
    "warm": "The processes run and listen before the clock starts, and then all join.",
    "cold": "The clock also counts the start of the processes.",
    "settle": "The seconds for which a cluster rests after it has formed, before the next step.",
    "window": "The seconds for which an idle cluster or a fault is measured.",
    "slowed": "Every timer of every system is multiplied by this factor. Times are still real seconds.",
    "per process": "The most members that share one process, each with its own port and connections.",
    "at least": "Every run of a system timed out, so the time until then gives a lower bound.",
    "times as long": "The ratio of the two medians beside it. The ratios in tables compare geometric means.",
    "disturbed": f"Other programs used more than {BUSY:g} % of the machine, so the times are too high.",
    "not in turn": "Separate commands measured the systems, and the machine's speed may have changed.",
    "CPU ms of a start": "The CPU time that a process takes before the clock starts.",
    "RSS": "The memory that a process has in RAM.",
    "PSS": "The same, with each shared page divided among the processes that share it.",
    "kinship-raised": "kinship with a higher limit of streams per address, since all members share one.",
    "rapid-embedded": "Rapid in a plain program. The system 'rapid' is the agent.",
}


def list_terms(text: str) -> dict[str, str]:
    """Return the glossary of a benchmark report: the meaning of each known term that occurs in ``text``."""
    return {term: meaning for term, meaning in _TERMS.items() if term in text}
