"""The one style of the benchmark's figures. matplotlib is imported only when a figure is made."""

import io
from collections.abc import Iterable, Mapping
from pathlib import Path
from textwrap import fill
from typing import Any

lazy from matplotlib import rc_context, rcdefaults
lazy from matplotlib.figure import Figure

from rapid._tools.bench.results import is_disturbed
from rapid._tools.bench.runs import Run
from rapid.errors import MissingExtraError

WIDTH, HEIGHT = 7.0, 3.8
"""The inches of a figure with one panel, without its title and legend."""
FONT = 12
_LETTER, _LINE = 0.105, 0.24
"""The inches of a letter and of a line in that size."""
_DPI = 150


class Plot:
    """A figure, its caption, and a name for its file."""

    # the fields of a named tuple or a dataclass would import matplotlib, which is an extra
    def __init__(self, figure: Figure, caption: str, name: str) -> None:
        self.figure, self.caption, self.name = figure, caption, name

    @property
    def svg(self) -> str:
        return render_svg(self.figure)


def create_figure(width: float, height: float) -> Figure:
    """Return an empty figure of this size in inches, and reset this process to matplotlib's own style."""
    try:
        rcdefaults()  # the layout assumes them, and a user's matplotlibrc may even need LaTeX
        return Figure(figsize=(width, height), layout="constrained")
    except ImportError as absent:
        raise MissingExtraError("a report", "bench", "matplotlib") from absent


def finish(figure: Figure, title: str, legend: Mapping[str, Any], shown: Iterable[tuple[str, Run]]) -> None:
    """Style the panels, and add the title and the legend.

    ``shown`` has the runs behind the figure, each with the name of its series. A figure is often pasted
    without its caption, so its title says if they were disturbed.
    """
    for panel in figure.axes:
        for text in (panel.xaxis.label, panel.yaxis.label, panel.title):
            text.set_fontsize(FONT)
        panel.tick_params(labelsize=FONT)
        panel.grid(axis="y", color="0.9")
        panel.set_axisbelow(True)
        panel.spines[["top", "right"]].set_visible(False)
    width, height = figure.get_size_inches()
    letters = int(width / _LETTER)
    heading = "\n".join(fill(line, letters) for line in (title, _warn_of_disturbance(shown)) if line)
    figure.suptitle(heading, fontsize=FONT, parse_math=False)
    lines = len(heading.splitlines())
    if legend:
        labels = [fill(label, letters - 6) for label in legend]
        columns = max(1, min(len(labels), letters // (max(map(len, legend)) + 7)))
        figure.legend(
            legend.values(), labels, loc="outside lower center", ncols=columns, fontsize=FONT, frameon=False
        )
        lines += -(-sum(len(label.splitlines()) for label in labels) // columns)
    figure.set_size_inches(width, height + _LINE * lines)


def _warn_of_disturbance(shown: Iterable[tuple[str, Run]]) -> str:
    runs = [(name, is_disturbed(run)) for name, run in shown]
    names = dict.fromkeys(name for name, disturbed in runs if disturbed)
    if not names:
        return ""
    which = "all runs" if all(disturbed for _, disturbed in runs) else f"runs of {', '.join(names)}"
    return f"Other programs disturbed {which}, so the results and their order may be wrong."


def render_svg(figure: Figure) -> str:
    """Return the ``svg`` element of a figure."""
    text = io.StringIO()
    # reproducible output, with text kept as text
    with rc_context({"svg.hashsalt": "rapid", "svg.fonttype": "none"}):
        figure.savefig(text, format="svg", dpi=_DPI, metadata={"Date": None})
    found = text.getvalue()
    return found[found.index("<svg") :]


def save_pdf(figure: Figure, file: Path) -> None:
    """Write a figure as PDF, with TrueType fonts, because publishers refuse the default Type 3."""
    with rc_context({"pdf.fonttype": 42}):
        figure.savefig(file, format="pdf", dpi=2 * _DPI, metadata={"CreationDate": None})
