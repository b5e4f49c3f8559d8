"""A table of figures with the origin of each, and its Markdown."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from statistics import median

from rapid.errors import RapidError

NOTHING = "–"  # noqa: RUF001 - an en dash is intended


class MixedOrigins(RapidError):
    """A table would combine results of different commits or machines."""


@dataclass(frozen=True, slots=True)
class Source:
    """The origin of a result. A simulated result does not depend on a machine, and has none."""

    part: str
    code: str
    machine: str | None = None
    others: float | None = None
    """The share of the machine's CPU that other programs took, in per cent."""


@dataclass(frozen=True, slots=True)
class Figure:
    """The content of a cell: one value from each run, inside ``template``. Without values it is only text."""

    values: Sequence[float] = ()
    sources: Sequence[Source] = ()
    template: str = "{}"
    runs: int = 0
    """The number of runs behind the figure, including failed ones. 0 if runs do not apply."""

    def format(self, *, with_range: bool) -> str:
        """Return the median, and optionally the minimum and maximum."""
        if not self.values:
            return self.template.replace("{}", NOTHING)
        text, least, most = (format_number(pick(self.values)) for pick in (median, min, max))
        return self.template.replace(
            "{}", f"{text} ({least} to {most})" if with_range and least != most else text
        )


@dataclass(slots=True)
class Table:
    """A table. ``method`` is a sentence about how its figures were obtained."""

    title: str
    header: Sequence[str]
    rows: list[Sequence[str | Figure]] = field(default_factory=list)
    method: str = ""

    def figures(self) -> list[Figure]:
        """Return the cells that come from results."""
        return [cell for row in self.rows for cell in row if isinstance(cell, Figure) and cell.sources]

    def sources(self) -> list[Source]:
        """Return the origins of all figures."""
        return [source for figure in self.figures() for source in figure.sources]

    def origin(self) -> tuple[str, str | None]:
        """Return the commit and the machine of a table with results. Raises MixedOrigins for several."""
        sources = self.sources()
        machines = [(source.machine, source.part) for source in sources if source.machine is not None]
        _require_one(self.title, "commits", [(source.code, source.part) for source in sources])
        _require_one(self.title, "machines", machines)
        return sources[0].code, machines[0][0] if machines else None

    def format(self, *, with_ranges: bool) -> str:
        """Return the table in Markdown. Raises MixedOrigins."""
        if self.sources():
            self.origin()
        rows = [
            [cell if isinstance(cell, str) else cell.format(with_range=with_ranges) for cell in row]
            for row in self.rows
        ]
        head, *body = (f"| {' | '.join(row)} |" for row in (self.header, *rows))
        return "\n".join([head, "|" + "---|" * len(self.header), *body])

    def caption(self, stated: tuple[str, str | None] | None = None) -> str:
        """Return method, command, runs, origin and others' CPU. An origin that is ``stated`` is left out."""
        sources, (code, machine) = self.sources(), self.origin()
        parts = ",".join(dict.fromkeys(source.part for source in sources))
        facts = [f"`make paper PARTS={parts}`"]
        if counts := [figure.runs for figure in self.figures() if figure.runs]:
            least, most = min(counts), max(counts)
            count = f"{most}" if least == most else f"{least} to {most}"
            facts.append("one run" if most == 1 else f"medians of {count} runs")
        if stated is None or code != stated[0]:
            facts.append(f"commit {code}")
        if machine is not None and (stated is None or machine != stated[1]):
            facts.append(machine)
        if shares := [source.others for source in sources if source.others is not None]:
            facts.append(f"others' CPU {median(shares):.0f} % (at most {max(shares):.0f} %)")
        return f"{self.method} {'; '.join(facts)}.".strip()


def format_number(value: float) -> str:
    """Format two significant digits, or all digits before the point."""
    if value == int(value) or abs(value) >= 9.95:
        return f"{value:,.0f}"
    return f"{value:#.2g}" if abs(value) >= 0.001 else f"{value:.4f}"


def _require_one(title: str, what: str, found: Iterable[tuple[str, str]]) -> None:
    pairs = dict.fromkeys(found)
    if len({value for value, _ in pairs}) > 1:
        listed = ", ".join(f"{value} ({part})" for value, part in pairs)
        raise MixedOrigins(f"'{title}' would mix {what}: {listed}; repeat the outdated parts with --again")
