"""The manual's figure of bootstrap times, with a panel for each number of members in a process."""

from collections.abc import Callable, Sequence
from typing import Any

from rapid._tools.bench.answer_plots import (
    FONT,
    HEIGHT,
    LINE,
    WIDTH,
    draw_times,
    label_axes,
    list_timed,
    scale_time_axis,
)
from rapid._tools.bench.plots import create_figure, render_svg
from rapid._tools.bench.sections import Section

_PANEL_WIDTH = 5.0


def plot_layouts(found: Sequence[Section], name: Callable[[str], str] = str) -> str | None:
    """Return an SVG with the bootstrap times of each section, side by side on one time axis.

    ``name`` gives the legend's name for a system. Return None if no section has a time.
    """
    timed = [(section, cells) for section in found if (cells := list_timed(section))]
    if not timed:
        return None
    figure = create_figure(max(WIDTH, _PANEL_WIDTH * len(timed)), HEIGHT + 2 * LINE)
    panels = figure.subplots(1, len(timed), sharey=True, squeeze=False)[0]
    legend = dict[str, Any]()
    for panel, (section, cells) in zip(panels, timed, strict=True):
        legend |= draw_times(panel, section, cells, lambda cell: name(cell.runs[0].system))
        count = cells[0].runs[0].layout.members_per_process
        title = "one process for each member" if count == 1 else f"{count} members in each process"
        panel.set_title(title, fontsize=FONT)
        label_axes(panel, "members", "seconds to form a cluster" * (panel is panels[0]))
    columns = 2 * len(timed)
    figure.legend(
        legend.values(), legend, loc="outside lower center", ncols=columns, fontsize=FONT, frameon=False
    )
    scale_time_axis(panels[0], [cell for _, cells in timed for cell in cells])
    return render_svg(figure)
