"""The sentences and figures that open a report, and the lower bound that a timeout gives."""

import re
from dataclasses import replace

import pytest

from rapid._tools.bench import answer_plots, report
from rapid._tools.bench.answer import list_sentences
from rapid._tools.bench.comparison import tabulate_ratios
from rapid._tools.bench.plots import plots
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import FAILED, Plan
from rapid._tools.bench.summary import summary

from .fakes import ORIGIN, SETTLE, crash_of_four, missing, moment, process, timed_bootstrap

TIMED_OUT = "timed out after 70 s: 1 of 3 members see 3"


@pytest.fixture
def session(store):
    return store.session(ORIGIN)


def finish(store, session, system, *times):
    for number, seconds in enumerate(times):
        timed_bootstrap(store, session, seconds, system=system, number=number)


def fail(store, session, system, problem=TIMED_OUT, *, after=70.0, begin="released"):
    processes = [process(0, (9.0, 1), (11.0, 3)), process(1, (11.0, 2)), process(2)]
    moments = [moment(begin, 10.0, {}), moment("failed", 10.0 + after, {})]
    run = store.begin(session, Plan("bootstrap", system, "1", 3, 9, SETTLE))
    store.end(run, FAILED, problem, processes, moments)


def read(store):
    return sections(load(store), compare_commits=False)


def tell(store):
    return list_sentences(*read(store))


@pytest.mark.parametrize("order", [("rapid", "kinship"), ("kinship", "rapid")])
@pytest.mark.parametrize("slower", ["rapid", "kinship"])
def test_the_slower_system_takes_so_many_times_as_long(store, session, order, slower):
    for system in order:
        finish(store, session, system, *((3 if system == slower else 1) * each for each in (1.9, 2, 2.1)))
    (faster,) = set(order) - {slower}
    assert tell(store) == [f"With 3 members, {slower} took 3.0 times as long as {faster} (6 s against 2 s)."]


@pytest.mark.parametrize("times", [(3.0,), (1.0, 3.0, 5.0)], ids=["one run", "scattered"])
def test_a_difference_that_may_be_chance_says_so(store, session, times):
    finish(store, session, "rapid", 1.9, 2, 2.1)
    finish(store, session, "kinship", *times)
    assert tell(store)[0].startswith("With 3 members, the runs cannot tell kinship from rapid")


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ((0.24, 0.245, 0.7), (0.34, 0.35, 0.36), "b took 1.4 times as long as a (0.350 s against 0.245 s)"),
        ((0.24, 0.245, 9), (0.33, 0.34, 0.35), "b took 1.4 times as long as a (0.340 s against 0.245 s)"),
        ((0.0014,), (0.0116,), "b took 12 times as long as a (0.012 s against 0.001 s)"),
        ((0.0001,), (2,), "b took 2 s and a took 0.000 s"),
        ((1, 2, 2.5), None, "b took at least 35 times as long as a: b did not finish within 70 s, and a"),
    ],
    ids=["outlier", "the means have the other order", "rounded", "rounded to zero", "timed out"],
)
def test_a_ratio_is_that_of_the_two_figures_beside_it(store, session, first, second, expected):
    finish(store, session, "a", *first)
    finish(store, session, "b", *second) if second else fail(store, session, "b")
    assert expected in tell(store)[0]


def test_medians_that_contradict_the_verdict_do_not_stand_alone(store, session):
    finish(store, session, "a", *[1] * 11, *[9] * 10)
    finish(store, session, "b", *[1.1] * 21)
    assert tell(store)[0].endswith("(1.10 s against 1 s), but over all runs b has the lower result.")


@pytest.mark.parametrize("is_first", [False, True])
def test_a_timeout_gives_a_lower_bound_that_is_rounded_down(store, session, is_first):
    if is_first:
        fail(store, session, "memberlist")
    finish(store, session, "rapid", 4.2)
    fail(store, session, "memberlist", after=70.0)  # 16.7 times as long
    [sentence], [row], (_, [best]) = tell(store), tabulate_ratios(read(store)), summary(read(store))
    assert "memberlist took at least 16 times as long as rapid" in sentence
    assert "memberlist did not finish within 70 s" in sentence
    assert row[5] == ("at most 1/16" if is_first else "at least 16")
    assert (best[4], best[7], best[9]) == ("rapid 1", "over 70", "at least 16")


@pytest.mark.parametrize(
    "failure",
    [{"problem": "a:1 has ended with status 2"}, {"begin": "started"}, {"after": 3.0}],
    ids=["it crashed", "it never listened", "it had less time than the other took"],
)
def test_no_other_failure_gives_a_bound(store, session, failure):
    finish(store, session, "rapid", 4.2)
    fail(store, session, "memberlist", **failure)
    assert "at least" not in str([tell(store), tabulate_ratios(read(store)), summary(read(store))])
    assert "memberlist: 1 of 1 failed" in tell(store)[0]


def test_a_system_that_sometimes_finishes_is_compared_by_those_runs(store, session):
    finish(store, session, "rapid", 2.0)
    finish(store, session, "kinship", 8.0)
    fail(store, session, "kinship")
    assert re.search(r"kinship took 4\.?0? times as long .*kinship: 1 of 2 failed", tell(store)[0])


def test_a_timeout_is_drawn_at_its_limit_although_it_was_noticed_later(store):
    fail(store, store.session(replace(ORIGIN, step_limit=60.0)), "kinship", after=95.0)
    plot = answer_plots.plot_times(*read(store))
    assert [y for line in plot.figure.axes[0].lines for y in line.get_ydata()] == [60.0]


def test_a_crash_is_drawn_with_a_line_for_each_survivor_of_the_median_run(store, session):
    for number, seconds in enumerate((9, 2, 4)):
        crash_of_four(store, session, "rapid", seconds, number)
    (plot,) = answer_plots.plot_answer(*read(store))
    assert plot.name == "removal"
    *lines, _legend = plot.figure.axes[0].lines
    assert [list(line.get_ydata()) for line in lines] == [[4, 3, 3]] * 3
    assert [line.get_xdata()[1] for line in lines] == [4, 3.5, 3]


@pytest.mark.slow
def test_no_legend_or_label_leaves_its_picture(store, session):
    for system in ("rapid-embedded", "kinship-raised"):
        finish(store, session, system, 2.0)
        crash_of_four(store, session, system, 2.0)
    fail(store, session, "memberlist")
    figures = []
    for draw in (answer_plots.plot_answer, plots):
        figures += [plot.figure for section in read(store) for plot in draw(section)]
    assert len(figures) == 7
    for figure in figures:
        figure.draw_without_rendering()
        assert all(figure.bbox_inches.contains(*corner) for corner in figure.get_tightbbox().corners())


def test_two_timeouts_have_no_ratio(store, session):
    for system in ("rapid", "kinship"):
        fail(store, session, system)
    assert "rapid did not finish within 70 s and kinship did not finish within 70 s" in tell(store)[0]


def test_a_single_system_has_its_time_and_a_missing_one_its_reason(store, session):
    finish(store, session, "rapid", 2.0)
    missing(store, session, "memberlist")
    assert tell(store) == [
        "With 3 members, rapid took 2 s.",
        "memberlist has no result (missing: install Go).",
    ]


@pytest.mark.slow
def test_the_page_has_the_plots_and_sentences_before_any_table(store, session, tmp_path):
    finish(store, session, "rapid", 4.2)
    fail(store, session, "<memberlist>")
    page, tables = report.write(store, tmp_path / "out", compare_commits=False)
    top = page.read_text().partition("<table>")[0]
    for text in ("Bootstrap time by size", "saw over time", "<dt>view sizes<", "<dt>settle<"):
        assert text in top
    assert "&lt;memberlist&gt; took at least 16 times as long" in top
    assert "<memberlist>" not in page.read_text()
    assert "at least 16 times as long" in tables.read_text().partition("|")[0]


def test_sentence_and_summary_quote_the_medians_of_the_tables_beside_disturbed_runs(store, session):
    for number, (seconds, others) in enumerate([(1, 0), (4, 8), (4, 8)]):
        timed_bootstrap(store, session, seconds, system="rapid", number=number, others=others)
    finish(store, session, "kinship", 1.9, 2, 2.1)
    (sentence,), (_, (row,)) = tell(store), summary(read(store))
    assert "kinship took 2.0 times as long as rapid (2 s against 1 s)" in sentence
    assert (row[5], row[7], row[8]) == ("1", "2 (1.90 to 2.10)", "+100 %")
