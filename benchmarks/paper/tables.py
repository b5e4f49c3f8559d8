"""A table of figures with the origin of each, and its Markdown."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from statistics import median
from typing import NamedTuple

from rapid._tools.bench.runs import Run
from rapid._tools.bench.tables import NOTHING, format_markdown, format_number
from rapid.errors import RapidError


class MixedOrigins(RapidError):
    """A table would combine results of different commits or machines."""


class Entry(NamedTuple):
    """A run, its part and its numbers. A simulated run does not depend on its machine."""

    part: str
    run: Run
    values: dict[str, float]
    is_simulated: bool


@dataclass(frozen=True, slots=True)
class Figure:
    """The content of a cell: one value from each run, inside ``template``. Without values it is only text."""

    values: Sequence[float] = ()
    entries: Sequence[Entry] = ()
    """The runs behind the figure, including failed ones."""
    template: str = "{}"

    def format(self, *, has_range: bool = True) -> str:
        """Return the median. With ``has_range``, add the minimum and maximum if they differ."""
        if not self.values:
            return self.template.replace("{}", NOTHING)
        text, least, most = (format_number(pick(self.values), 2) for pick in (median, min, max))
        return self.template.replace(
            "{}", f"{text} ({least} to {most})" if has_range and least != most else text
        )


@dataclass(slots=True)
class Table:
    """A table. ``method`` is a sentence about how its figures were obtained."""

    title: str
    header: Sequence[str]
    rows: list[list[str | Figure]] = field(default_factory=list)
    method: str = ""
    options: str = ""
    """The options of ``make paper`` that the caption's command needs."""
    has_ranges: bool = True
    """Whether a figure shows its range beside its median."""

    def figures(self) -> list[Figure]:
        """Return the cells that come from results."""
        return [cell for row in self.rows for cell in row if isinstance(cell, Figure) and cell.entries]

    def entries(self) -> list[Entry]:
        """Return the runs behind all figures."""
        return [entry for figure in self.figures() for entry in figure.entries]

    def origin(self) -> tuple[str, str | None]:
        """Return the commit and the machine of a table with results. Raises MixedOrigins for several."""
        codes = [(entry.run.origin.code, entry.part) for entry in self.entries()]
        real = [entry for entry in self.entries() if not entry.is_simulated]
        machines = [(f"{e.run.origin.machine}, {e.run.origin.python}", e.part) for e in real]
        _require_one(self.title, "commits", codes)
        _require_one(self.title, "machines", machines)
        return codes[0][0], machines[0][0] if machines else None

    def format(self) -> str:
        """Return the table in Markdown. Raises MixedOrigins."""
        if self.entries():
            self.origin()
        rows = [
            [cell if isinstance(cell, str) else cell.format(has_range=self.has_ranges) for cell in row]
            for row in self.rows
        ]
        return format_markdown(self.header, rows)

    def caption(self) -> str:
        """Return method, command, runs, origin and others' CPU."""
        entries, (code, machine) = self.entries(), self.origin()
        counts = sorted({len(figure.entries) for figure in self.figures()})
        count = f"{counts[0]} to {counts[-1]}" if counts[1:] else counts[0]
        parts = ",".join(dict.fromkeys(entry.part for entry in entries))
        options = f" OPTIONS={self.options}" if self.options else ""
        facts = [f"`make paper PARTS={parts}{options}`"]
        facts.append("one run" if count == 1 else f"medians of {count} runs")
        facts.append(f"commit {code}")
        if machine is not None:
            facts.append(machine)
        if shares := [
            e.values["others_cpu"] for e in entries if "others_cpu" in e.values and not e.is_simulated
        ]:
            facts.append(f"others' CPU {median(shares):.0f} % (at most {max(shares):.0f} %)")
        return f"{self.method} {'; '.join(facts)}.".strip()


def _require_one(title: str, what: str, found: Iterable[tuple[str, str]]) -> None:
    pairs = dict.fromkeys(found)
    if len({value for value, _ in pairs}) > 1:
        listed = ", ".join(f"{value} ({part})" for value, part in pairs)
        raise MixedOrigins(f"'{title}' would mix {what}: {listed}; repeat the outdated parts with --again")
