"""The manual's figure of bootstrap times, with a panel for each number of members in a process."""

from collections.abc import Callable, Sequence
from typing import Any

from rapid._tools.bench.answer_plots import draw_times, list_timed, scale_time_axis
from rapid._tools.bench.drawing import HEIGHT, WIDTH, create_figure, finish, render_svg
from rapid._tools.bench.plots import list_used
from rapid._tools.bench.sections import Section

_PANEL_WIDTH = 5.0


def plot_layouts(found: Sequence[Section], name: Callable[[str], str] = str) -> str | None:
    """Return an SVG with the bootstrap times of each section, side by side on one time axis.

    ``name`` gives the legend's name for a system. Return None if no section has a time.
    """
    timed = [(section, cells) for section in found if (cells := list_timed(section))]
    if not timed:
        return None
    figure = create_figure(max(WIDTH, _PANEL_WIDTH * len(timed)), HEIGHT)
    panels = figure.subplots(1, len(timed), sharey=True, squeeze=False)[0]
    legend = dict[str, Any]()
    for panel, (section, cells) in zip(panels, timed, strict=True):
        legend |= draw_times(panel, section, cells, lambda cell: name(cell.runs[0].system))
        count = cells[0].runs[0].layout.members_per_process
        title = "one process for each member" if count == 1 else f"{count} members in each process"
        panel.set(title=title, xlabel="members")
    panels[0].set_ylabel("seconds to form a cluster")
    shown = [cell for _, cells in timed for cell in cells]
    scale_time_axis(panels[0], shown)
    finish(figure, "", legend, list_used(shown))
    return render_svg(figure)
