"""The captions and the labels of a report's figures."""

import re
from itertools import combinations, count
from pathlib import Path

import pytest

from rapid._tools.bench import report
from rapid._tools.bench.answer_plots import plot_answer
from rapid._tools.bench.peers import PEERS, add_best_set_ups, named
from rapid._tools.bench.plots import plots
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import FAILED, OK, Plan, Store
from rapid._tools.bench.tables import find_title
from tests.support.processes import run_python

from .fakes import ORIGIN, SETTLE, crash_of_four, moment, process

Figure = pytest.importorskip("matplotlib.figure").Figure
NUMBERS = count()


@pytest.fixture
def store():
    with Store(Path(":memory:")) as store:
        store.session(ORIGIN)
        yield store


def bootstrap(store, system, nodes, first=0.1, last=0.2, *, busy=0.0, outcome=OK):
    members = [process(n, (10 + first + (last - first) * n / (nodes - 1), nodes)) for n in range(nodes)]
    cpu = dict.fromkeys(range(nodes), 1.0)
    moments = [moment("released", 10.0, cpu), moment("formed", 10 + last, cpu, busy=busy)]
    run = store.begin(1, Plan("bootstrap", system, "1", nodes, next(NUMBERS), SETTLE))
    store.end(run, outcome, None, members, moments)


def draw(store):
    (section,) = sections(load(store), compare_commits=False)
    return {plot.name: plot.caption for plot in (*plot_answer(section), *plots(section))}


def render(store):
    """Return the text of each figure, as one line."""
    (section,) = sections(load(store), compare_commits=False)
    texts = {
        plot.name: re.findall(r">([^<]+)</text>", plot.svg)
        for plot in (*plot_answer(section), *plots(section))
    }
    return {name: " ".join(parts) for name, parts in texts.items()}


@pytest.mark.slow
def test_each_figure_of_disturbed_runs_says_so(store):
    bootstrap(store, "rapid", 10, busy=100.0)
    bootstrap(store, "memberlist", 10)
    figures = render(store)
    assert figures.keys() == {"time", "steps", "distribution", "sizes"}
    assert all("disturbed runs of rapid, so" in text for text in figures.values())
    bootstrap(store, "rapid", 10)
    figures = render(store)
    assert all("1 disturbed, left out" in text and "Other programs" not in text for text in figures.values())


def test_each_figure_of_a_bootstrap_names_its_set_up_and_its_runs(store):
    for system in ("rapid", "rapid", "memberlist"):
        bootstrap(store, system, 10)
    assert all("one seed; unencrypted; 1 to 2 runs each" in text for text in render(store).values())


def test_the_figure_of_a_disturbed_crash_says_so(store, monkeypatch):
    crash_of_four(store, 1, "rapid", 2.0)
    assert "disturbed" not in render(store)["removal"]
    monkeypatch.setattr("rapid._tools.bench.results.measure_others", lambda run: 100.0)
    assert "disturbed all runs" in render(store)["removal"]


def test_the_steps_are_those_of_each_systems_median_run(store):
    for system, times in (("rapid", (0.2, 0.9, 0.4)), ("kinship", (9.0, 1.0, 2.0))):
        for last in times:
            bootstrap(store, system, 4, last=last)
    (section,) = sections(load(store), compare_commits=False)
    (panel,) = next(plot for plot in plot_answer(section) if plot.name == "steps").figure.axes
    last_steps = {}
    for line in (line for line in panel.lines if len(line.get_xdata())):
        last_steps[line.get_color()] = max(last_steps.get(line.get_color(), 0), line.get_xdata()[-2])
    assert sorted(last_steps.values()) == pytest.approx([0.4, 2.0])


@pytest.mark.slow
def test_a_report_names_kinships_limit_and_gives_each_figure_as_pdf(store, tmp_path):
    bootstrap(store, "kinship", 4)
    _, summary = report.write(store, tmp_path, compare_commits=False, pdf=True)
    assert "kinship-raised" in summary.read_text()
    figures = list(tmp_path.glob("figures/*.svg"))
    assert len(figures) == 4
    for figure in figures:
        assert "default connection limit" in figure.read_text()
        assert figure.with_suffix(".pdf").read_bytes().startswith(b"%PDF")


@pytest.mark.parametrize(
    ("asked", "largest", "measured"),
    [
        ("rapid,kinship", 16, "rapid,kinship"),
        ("rapid,kinship", 17, "rapid,kinship,kinship-raised"),
        ("kinship-raised,kinship", 40, "kinship-raised,kinship"),
        ("rapid,memberlist", 40, "rapid,memberlist"),
    ],
)
def test_kinship_also_runs_in_its_best_set_up_where_its_limit_matters(asked, largest, measured):
    peers = add_best_set_ups([named(name) for name in asked.split(",")], largest)
    assert [peer.name for peer in peers] == measured.split(",")


def test_a_caption_counts_the_runs_that_its_figure_shows_of_each_system(store):
    for nodes in (10, 20):
        bootstrap(store, "rapid", nodes)
        bootstrap(store, "rapid", nodes)
        bootstrap(store, "kinship", nodes)
    bootstrap(store, "rapid", 10, busy=100.0)
    bootstrap(store, "kinship", 20, outcome=FAILED)
    captions = draw(store)
    for name in ("time", "sizes"):
        assert "runs of rapid: 2; of kinship: 1" in captions[name]
    assert "runs of rapid: 2; of kinship: 1 at N = 10, 2 at N = 20" in captions["distribution"]


def test_a_caption_names_the_figure_of_the_paper(store):
    bootstrap(store, "rapid", 10)
    captions = draw(store)
    for name, number in {"time": 5, "distribution": 6, "steps": 7}.items():
        assert f"the paper's figure {number}" in captions[name]


def test_only_a_repeated_figure_is_named(store):
    crash_of_four(store, 1, "rapid", 2.0)
    assert {name for name, text in draw(store).items() if "figure 8" in text} == {"removal"}


def test_no_figure_repeats_one_that_opens_the_report(store):
    bootstrap(store, "rapid", 10)
    (section,) = sections(load(store), compare_commits=False)
    details = {plot.name: plot.svg for plot in plots(section)}
    assert details.keys() == {"distribution", "sizes"}
    assert find_title("bootstrap_sizes") in details["sizes"]
    assert find_title("bootstrap_seconds") not in details["sizes"]


@pytest.mark.slow
def test_a_system_has_its_colour_whichever_others_are_shown(store):
    def list_colours(draw):
        svg = next(draw(sections(load(store), compare_commits=False)[-1])).svg
        return {colour for colour in re.findall(r"stroke: (#\w+)", svg) if colour[1:3] != colour[3:5]}

    bootstrap(store, "memberlist", 10)
    (memberlist,) = list_colours(plot_answer)
    assert list_colours(plots) == {memberlist}
    for peer in PEERS:
        bootstrap(store, peer.name, 10)
    assert len(list_colours(plot_answer)) == len(PEERS)
    crash_of_four(store, 1, "rapid", 2.0)
    (rapid,) = list_colours(plot_answer)
    assert rapid != memberlist


@pytest.mark.slow
@pytest.mark.parametrize(
    ("sizes", "first", "last"),
    [((10, 20, 30), 0.012, 0.3), ((10, 25, 27, 28, 29, 30), 0.01, 0.019)],
)
def test_no_labels_overlap(store, monkeypatch, sizes, first, last):
    def save(figure, file, **_):
        figure.draw_without_rendering()
        for axis in (axis for panel in figure.axes for axis in (panel.xaxis, panel.yaxis)):
            ticks = axis._update_ticks()
            labels.append([tick.label1 for tick in ticks if tick.label1.get_visible()])
        file.write("<svg")

    labels = []
    monkeypatch.setattr(Figure, "savefig", save)
    for nodes in sizes:
        bootstrap(store, "rapid", nodes, first, last)
    render(store)
    pairs = [pair for row in labels for pair in combinations([one for one in row if one.get_text()], 2)]
    assert pairs
    assert not [(a, b) for a, b in pairs if a.get_window_extent().padded(1).overlaps(b.get_window_extent())]


@pytest.mark.slow
def test_a_report_ignores_the_users_matplotlibrc(tmp_path):
    def write(name, style):
        (folder := tmp_path / name).mkdir()
        (folder / "matplotlibrc").write_text(style)
        command = "bench", "report", tmp_path / "db", "--out", folder, "--pdf"
        run_python("-m", "rapid", *map(str, command), cwd=folder, check=True)
        return {file.name: file.read_bytes() for file in folder.rglob("*") if file.suffix in (".svg", ".pdf")}

    with Store(tmp_path / "db") as store:
        store.session(ORIGIN)
        bootstrap(store, "rapid", 3)
    style = "text.usetex: True\nfont.size: 30\nsavefig.bbox: tight\naxes.facecolor: black\n"
    assert write("styled", style) == write("plain", "") != {}


def test_the_command_loads_without_matplotlib():
    run_python("-c", "import sys; sys.modules['matplotlib'] = None; import rapid.cli.bench", check=True)
