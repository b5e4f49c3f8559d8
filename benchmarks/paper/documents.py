"""Writes the report, and replaces the marked tables and the plots in the docs."""

import re
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.paper import comparison, page
from benchmarks.paper.plan import RECOMMENDED
from benchmarks.paper.results import STEP, Results, read_runs
from benchmarks.paper.tables import MixedOrigins, Table
from rapid._tools.bench import report
from rapid._tools.bench.answer_plots import plot_removal, plot_times
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import OK
from rapid._tools.bench.tables import format_markdown

MARKED = re.compile(r"(?ms)^<!-- figures: (?P<name>\S+) -->\n(?P<content>.*?)^<!-- end -->$")
"""A table of a page that ``--write-docs`` replaces."""

_IN_README = ("headline", "failover")
"""The tables without a caption. They repeat figures of tables that have one."""

_INTRODUCTION = """\
# The paper's figures and ours

The paper is Suresh et al., *Stable and Consistent Membership at Scale with Rapid*, USENIX ATC 2018. It used
100 machines with two cores each, and Java. Its Rapid-C stands in the column for five voters, and a tilde
marks a value that was read off a chart. **Measured** rows come from real processes, with the minimum and
maximum in brackets. **Simulated** rows run the library's protocol on a model of the paper's machines, with
calibrated CPU costs. Others' CPU is the share of the machine that other programs took: above a few per
cent, distrust times.
"""


def write_report(out: Path, missing: Sequence[str] = ()) -> tuple[Path, list[str]]:
    """Write ``report.md``. Return its path, and the reason for each table that was refused."""
    results, refused = Results.read(out), list[str]()

    def section(table: Table) -> str:
        try:
            body = table.format() if table.rows else ""
            note = table.caption() if table.entries() else "No results yet."
        except MixedOrigins as problem:
            refused.append(str(problem))
            body, note = "", f"Refused: {problem}."
        return "\n\n".join(filter(None, [f"### {table.title}", body, note])) + "\n"

    parts = [_INTRODUCTION]
    if problems := list(dict.fromkeys([*(f"missing: {line}" for line in missing), *list_problems(results)])):
        parts += ["## Problems\n", "".join(f"- {line}\n" for line in problems)]
    parts += ["## The paper\n", *map(section, comparison.compare(results))]
    parts += ["## The performance page\n", *(section(build(results)) for build in page.TABLES.values())]
    parts.append("## Details and studies\n")
    for each in sections(results.of("details", "studies"), compare_commits=False):
        if (name := each.conditions.experiment) != STEP:
            parts.append(f"### {name}\n\n{format_markdown(*report.table(each))}\n\n{each.conditions}\n")
    steps = [entry.run for entry in results.list_steps()]
    commands = (f"python {run.origin.command}  # {run.measurements['seconds']:.0f} s" for run in steps)
    parts += ["## Commands\n", "```", *commands, "```\n"]
    file = out / "report.md"
    file.write_text("\n".join(parts), encoding="utf-8")
    return file, refused


def list_problems(results: Results) -> Iterator[str]:
    """Yield a line for each step that failed, and for each run that has no result."""
    runs = [entry for entry in results.entries if entry.run.experiment != STEP]
    for part, run, *_ in (*results.list_steps(), *runs):
        if run.outcome != OK:
            reason, case = " ".join((run.problem or "").split()), run.variant or run.experiment
            is_run = run.counts and run.experiment != STEP
            yield f"{part}, {run.system}: {run.outcome}: {reason}" + (f" ({case})" if is_run else "")


def copy_plots(out: Path, figures: Path) -> None:
    """Replace the plots of the docs with those that the parts have drawn."""
    for drawn, name in (
        ("exclusive/figure.svg", "exclusive.svg"),
        ("studies/conflicts.svg", "conflicts.svg"),
    ):
        if (out / drawn).exists():
            shutil.copy(out / drawn, figures / name)
    bootstraps = [run for run in read_runs(out / "setups") if run.joining == RECOMMENDED]
    for section in sections(bootstraps, compare_commits=False):
        if plot := plot_times(section):
            (figures / "bootstrap.svg").write_text(plot.svg, encoding="utf-8")
    found = sections([*read_runs(out / "plain"), *read_runs(out / "peers")], compare_commits=False)
    crashes = [cell for each in found if each.conditions.experiment == "crash" for cell in each.cells]
    cells = [cell for system in page.HEADLINE_SYSTEMS for cell in crashes if cell.runs[0].system == system]
    if plot := plot_removal(cells, lambda cell: page.HEADLINE_SYSTEMS[cell.runs[0].system]):
        (figures / "removal.svg").write_text(plot.svg, encoding="utf-8")


def rewrite_pages(results: Results, files: Sequence[Path]) -> list[str]:
    """Replace the marked tables of these pages. Return the names of those that have no results.

    Raises MixedOrigins before any page is changed.
    """
    tables = {name: build(results) for name, build in page.TABLES.items()}
    tables = {name: table for name, table in tables.items() if table.entries()}
    if not results.of("plain").entries:  # the headline would lose most of its rows
        tables.pop("headline", None)
    contents = {
        name: table.format() if name in _IN_README else f"{table.format()}\n\n{table.caption()}"
        for name, table in tables.items()
    }
    kept: list[str] = []

    def substitute(match: re.Match[str]) -> str:
        name = match["name"]
        if name not in contents:
            kept.append(name)
            return match[0]
        return f"<!-- figures: {name} -->\n\n{contents[name]}\n\n<!-- end -->"

    for file in files:
        file.write_text(MARKED.sub(substitute, file.read_text(encoding="utf-8")), encoding="utf-8")
    return kept
