"""The report: a page with figures that loads nothing else, and the same tables in Markdown."""

import re
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from html import escape
from pathlib import Path
from typing import Any

from rapid._tools.bench.answer import list_sentences
from rapid._tools.bench.answer_plots import plot_answer
from rapid._tools.bench.beside_paper import INTRODUCTION, Exhibit, list_exhibits
from rapid._tools.bench.comparison import RATIO_HEADERS, tabulate_ratios
from rapid._tools.bench.drawing import Plot, save_pdf
from rapid._tools.bench.experiments import START
from rapid._tools.bench.plots import plots
from rapid._tools.bench.progress import followed
from rapid._tools.bench.ratio import METHOD
from rapid._tools.bench.results import BUSY
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import Section, count_runs, list_caveats, sections
from rapid._tools.bench.store import Store
from rapid._tools.bench.summary import INTRODUCTION as _SUMMARY
from rapid._tools.bench.summary import summary
from rapid._tools.bench.tables import HEADINGS, find_title, format_markdown, spread
from rapid._tools.bench.terms import list_terms
from rapid.errors import MissingExtraError, RapidError

type Row = Sequence[str]

_MARKUP = re.compile(r"[\\`*$]|^#|(?<![^\W_])_|_(?![^\W_])|\](?=[(:])|~(?=.*~)")
"""The characters that Markdown would interpret. Others, such as the underscore of a setting, stay legible."""
_LONGEST_NUMBER = len("10,000 (10,000 to 10,000)")
_STYLE = """
body { font: 16px/1.5 system-ui, sans-serif; max-width: 88rem; margin: 2rem auto; padding: 0 1rem; }
body { overflow-wrap: break-word; }
h1, h2, h3 { line-height: 1.25; }
p, ul, dl, figcaption { max-width: 52rem; }
ul { padding-left: 1.2rem; }
li { margin: .3rem 0; }
dt { font-weight: 600; }
dd { margin: 0 0 .4rem 1.2rem; }
.wide { overflow-x: auto; }
table { border-collapse: collapse; margin: 1rem 0; font-size: 13px; }
th, td { padding: .25rem .45rem; border-bottom: 1px solid #ddd; text-align: left; }
th { vertical-align: bottom; }
td.number { white-space: nowrap; font-variant-numeric: tabular-nums; }
@media (60rem < width < 90rem) { td.number { white-space: normal; } }
td.prose { min-width: 7rem; }
figure { margin: 1.5rem 0; }
figure svg { max-width: 100%; min-width: 36rem; height: auto; }
figure.answer svg { width: 48rem; min-width: 0; }
figcaption, details { color: #555; font-size: 14px; }
"""


def write(store: Store, out: Path, *, compare_commits: bool, pdf: bool = False) -> list[Path]:
    """Write the benchmark report as ``index.html`` and ``summary.md`` into ``out``, and return both paths.

    Each figure is also an SVG file in ``figures`` and, with ``pdf``, a PDF file.

    Raises RapidError when nothing is stored.
    """
    runs = list(followed(load(store), store.count_runs(), "runs read"))
    found = sections(runs, compare_commits=compare_commits)
    if not found:
        raise RapidError("no run is stored; make some with 'rapid bench run'")
    try:
        (out / "figures").mkdir(parents=True, exist_ok=True)
    except OSError as problem:
        raise RapidError(f"cannot create the directory {out}: {problem}") from problem
    page, tables = out / "index.html", out / "summary.md"
    markdown = "".join(f"{part}\n" for part in _markdown(store, found))
    terms = "".join(f"<dt>{escape(a)}</dt><dd>{escape(b)}</dd>" for a, b in list_terms(markdown).items())
    parts = _markdown(store, found, _Figures(out / "figures", pdf), f"## Terms\n\n<dl>{terms}</dl>\n")
    page.write_text(_render("\n".join(parts)), encoding="utf-8")
    tables.write_text(markdown, encoding="utf-8")
    return [page, tables]


def table(section: Section) -> tuple[Row, list[Row]]:
    """Return the header, and a row for each system and size, including missing systems."""
    columns = section.columns()
    header: Row = ["system", "N", "runs", *map(find_title, columns)]
    rows: list[Row] = [
        [cell.label, str(cell.nodes), cell.tally, *(spread(cell.column(name)) for name in columns)]
        for cell in section.cells
    ]
    return header, rows


def problems(section: Section) -> list[str]:
    """Return a line for each failure and each missing system."""
    return [
        f"{cell.label}, N = {cell.nodes}, {problem}" for cell in section.cells for problem in cell.problems()
    ]


def _ratios(section: Section) -> tuple[Row, list[Row]]:
    header = [name if name == "N" else name.lower() for name in RATIO_HEADERS[1:]]
    return header, [row[1:] for row in tabulate_ratios([section])]


def _title(section: Section) -> str:
    experiment, run = section.conditions.experiment, section.cells[0].runs[0]
    clauses = [HEADINGS.get(experiment, experiment)]
    if run.layout.members_per_process > 1:
        clauses.append(f"up to {run.layout.members_per_process} members in each process")
    if run.layout.slow != 1:
        clauses.append(f"timers slowed by a factor of {run.layout.slow:g}")
    if run.spread and experiment in START:
        clauses.append(f"joins spread over {run.spread:g} s")
    return section.qualify(", ".join(clauses))


def _answers(found: Sequence[Section]) -> list[tuple[Section, list[str]]]:
    """Return each experiment's results with the sentences that summarize them, the bootstraps first."""
    ordered = sorted(found, key=lambda section: section.conditions.experiment not in START)
    return [(section, sentences) for section in ordered if (sentences := list_sentences(section))]


def _exhibits(found: Sequence[Section]) -> list[Exhibit]:
    return list(list_exhibits(run for section in found for cell in section.cells for run in cell.runs))


def _sessions(store: Store) -> tuple[Row, list[Row]]:
    header: Row = ["begun (UTC)", "commit", "machine", "Python", "libraries", "network", "command"]
    return header, [
        [_format_time(one.begun), one.code, one.machine, one.python, one.libraries, one.network, one.command]
        for one in store.origins().values()
    ]


def _format_time(at: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(at))


def _hosts(store: Store) -> tuple[Row, list[Row]]:
    """Return the table of the hosts, which has no rows for a single machine."""
    header: Row = ["host", "address", "machine", "Python", "runs", "clock error, ms", "late, ms"]
    found = store.rows(
        "select name, address, machine, python, count(*), max(error), max(late) from hosts"
        " group by name, address, machine, python order by min(rowid)"
    )
    return header, [
        [*map(str, described), f"{1000 * error:.2f}", f"{1000 * late:.2f}"]
        for *described, error, late in found
    ]


_HOSTS = "Times are corrected for each host's clock. The table gives the largest error and delay of any run."
_HEAD = (
    "All numbers are medians over the successful runs, with minimum and maximum in brackets. A run is"
    f" disturbed if other programs used more than {BUSY:g} % of the machine, and is left out unless all runs"
    " of its row are."
)


class _Figures:
    """Saves each figure under a name of its own, and returns it as a block of HTML."""

    def __init__(self, folder: Path, pdf: bool) -> None:
        self._folder, self._pdf = folder, pdf
        self._names: Counter[str] = Counter()

    def show(self, plot: Plot, topic: str, kind: str = "detail") -> str:
        self._names[name := f"{topic}-{plot.name}"] += 1
        number = f"-{self._names[name]}" if self._names[name] > 1 else ""
        svg = plot.svg
        (self._folder / f"{name}{number}.svg").write_text(svg, encoding="utf-8")
        if self._pdf:
            save_pdf(plot.figure, self._folder / f"{name}{number}.pdf")
        html = f"<div class=wide>{svg}</div><figcaption>{escape(plot.caption)}</figcaption>"
        # a blank line would end the block
        return "\n".join(
            ["", f"<figure class={kind}>", *filter(str.strip, html.splitlines()), "</figure>", ""]
        )


def _markdown(
    store: Store, found: list[Section], figures: _Figures | None = None, terms: str = ""
) -> Iterator[str]:
    """Yield the report's blocks. Only the page has ``figures`` and ``terms``."""
    yield "# Benchmarks\n"
    answers = _answers(found)
    for section, sentences in followed(answers, len(answers), "answers drawn"):
        topic, title = section.conditions.experiment, _escape_markdown(_title(section))
        drawn = [figures.show(plot, topic, "answer") for plot in plot_answer(section)] if figures else []
        yield from (f"## {title}\n" if figures else f"**{title}**\n", *drawn[:1])
        yield from ("".join(f"- {_escape_markdown(sentence)}\n" for sentence in sentences), *drawn[1:])
    if figures:
        yield f"{terms}\n## Summary\n"
    yield f"{_SUMMARY}\n"
    yield _markdown_table(*summary(found))
    yield f"\n{_HEAD}"
    if exhibits := _exhibits(found):
        yield f"\n## Beside the paper\n\n{INTRODUCTION}"
    for exhibit in followed(exhibits, len(exhibits), "the paper's figures drawn"):
        yield f"\n### {_escape_markdown(exhibit.title)}\n\n{_escape_markdown(exhibit.text)}\n"
        yield _markdown_table(exhibit.table[0], exhibit.table[1:])
        yield from (figures.show(draw(), "paper") for draw in exhibit.plots) if figures else ()
    for section in followed(found, len(found), "sections drawn"):
        yield f"\n## {'Details: ' if figures else ''}{_escape_markdown(_title(section))}\n"
        yield _markdown_table(*table(section))
        yield from (f"\n{caveat}" for caveat in list_caveats(section.cells))
        if (ratios := _ratios(section))[1]:
            yield f"\n{METHOD}\n\n{_markdown_table(*ratios)}"
        # inside an HTML element, a backslash escapes nothing
        runs = count_runs([cell for cell in section.cells if cell.counted], lambda cell: len(cell.counted))
        conditions = _escape_line(f"experiment {section.conditions.experiment}; {section.conditions}; {runs}")
        yield f"\n<details><summary>Conditions</summary>{conditions}.</details>"
        if failures := problems(section):
            yield ""
            yield from (f"- {_escape_markdown(line)}" for line in failures)
        if figures:
            yield from (figures.show(plot, section.conditions.experiment) for plot in plots(section))
    if (hosts := _hosts(store))[1]:
        yield f"\n## Hosts\n\n{_HOSTS}\n"
        yield _markdown_table(*hosts)
    yield "\n<details><summary>Commands and machines</summary>\n"
    yield _markdown_table(*_sessions(store))
    yield "\n</details>"


def _markdown_table(header: Row, rows: Sequence[Row]) -> str:
    head, *body = ([_escape_markdown(cell) for cell in row] for row in (header, *rows))
    return format_markdown(head, body)


def _escape_markdown(text: str) -> str:
    """Return one line that renders as this text. Names, commands and errors can contain any character."""
    return _MARKUP.sub(r"\\\g<0>", _escape_line(text))


def _escape_line(text: str) -> str:
    return escape(" ".join(text.split()), quote=False)


def _render(markdown: str) -> str:
    """Return the page. In its tables a sentence gets room, and a number stays on one line."""
    try:
        from markdown_it import MarkdownIt
    except ImportError as absent:
        raise MissingExtraError("a report", "bench", "markdown-it-py") from absent

    def open_cell(_: object, tokens: Sequence[Any], index: int, *__: object) -> str:
        text = tokens[index + 1].content
        kind = (
            " class=prose" if len(text) > _LONGEST_NUMBER else (" class=number" if text[:1].isdigit() else "")
        )
        return f"<td{kind}>"

    renderer = MarkdownIt().enable("table")
    renderer.add_render_rule("table_open", lambda *_: "<div class=wide tabindex=0><table>")
    renderer.add_render_rule("table_close", lambda *_: "</table></div>\n")
    renderer.add_render_rule("td_open", open_cell)
    return (
        "<!doctype html>\n<html lang=en>\n<meta charset=utf-8>\n<title>Benchmarks</title>\n"
        '<meta name=viewport content="width=device-width, initial-scale=1">\n'
        f"<style>{_STYLE}</style>\n{renderer.render(markdown)}"
    )
