"""What ``rapid bench run`` prints at its end, and the lines of the plot of view sizes."""

import re
from dataclasses import replace

import pytest

from rapid._tools.bench.overview import format_overview, warn_of_others
from rapid._tools.bench.plots import trace_sizes
from rapid._tools.bench.runner import load_results
from rapid._tools.bench.runs import Process, load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import FAILED, Plan
from rapid.cli import main
from tests.support.processes import run_python

from .fakes import ORIGIN, SETTLE, environment, missing, timed_bootstrap


def plan(number, system="rapid"):
    return Plan("bootstrap", system, "1", 3, number, SETTLE)


def add(store, session, number, seconds, others=0.0):
    timed_bootstrap(store, session, seconds, number=number, others=others)


def rows(runs):
    return [re.split(r"  +", line) for line in format_overview(sections(runs, compare_commits=False))[1:]]


def test_the_table_has_the_median_and_range_of_the_successful_runs(store):
    session = store.session(ORIGIN)
    for number, seconds in enumerate([1.5, 7.0, 2.5]):
        add(store, session, number, seconds)
    store.end(store.begin(session, plan(4)), FAILED, "late")
    missing(store, session, "memberlist")
    assert rows(load(store))[:2] == [
        [
            "bootstrap",
            "rapid",
            "3",
            "3, 1 failed",
            "seconds to form the cluster",
            "2.50",
            "1.50 to 7",
            "warm",
        ],
        ["bootstrap", "memberlist", "3", "missing", "seconds to form the cluster", "-"],
    ]


@pytest.mark.parametrize(("resume", "counted"), [(False, "1"), (True, "2")])
def test_earlier_runs_count_only_if_they_were_resumed(store, resume, counted):
    add(store, earlier := store.session(ORIGIN), 1, 1.0)
    add(store, earlier, 9, 1.0)  # not asked for now
    add(store, store.session(replace(ORIGIN, code="bbbb")), 1, 1.0)
    add(store, session := store.session(ORIGIN), 2, 2.0)
    runs = load_results([plan(1), plan(2)], ORIGIN, store, session, resume=resume)
    assert {row[3] for row in rows(runs)} == {counted}


def test_other_programs_cause_a_warning(store):
    add(store, session := store.session(ORIGIN), 1, 1.0, others=1.0)
    assert warn_of_others(sections(load(store), compare_commits=False)) is None
    add(store, session, 2, 1.0, others=8.0)
    assert "up to 40 % of the machine in 1 of 2" in warn_of_others(
        sections(load(store), compare_commits=False)
    )


WITHOUT_EXTRAS = """
import sys
sys.modules.update(dict.fromkeys("matplotlib numpy rich shtab starlette ansible_runner packaging".split()))
from rapid.cli import main
sys.exit(main(sys.argv[1:]))
"""


@pytest.mark.slow
def test_a_run_prints_its_time_without_any_extra(tmp_path):
    arguments = "bench run bootstrap --nodes 3 --runs 1 --settle 0"
    # the agents must not see the secret, which they would refuse
    variables = environment() | {"RAPID_SECRET": "weak"}
    done = run_python("-c", WITHOUT_EXTRAS, *arguments.split(), cwd=tmp_path, env=variables)
    assert re.search(r"bootstrap +rapid-embedded +3 +1 +seconds to form the cluster +\d", done.stdout)


def test_a_separator_of_thousands_is_named(capsys):
    with pytest.raises(SystemExit):
        main(["bench", "run", "bootstrap", "--simulated", "10,050"])
    assert "write 1000, not 1,000" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("views", "killed", "joins", "line"),
    [
        ([(2.0, 1), (3.0, 9), (11.0, 8)], None, False, ([-1, 1, 5], [9, 8, 8])),
        ([(3.0, 9)], 10.5, False, ([-1, 0.5], [9, 9])),
        ([(12.0, 9)], None, True, ([-1, 2, 5], [0, 9, 9])),
        ([(12.0, 9)], None, False, ([2, 5], [9, 9])),
    ],
    ids=["survivor", "killed", "joiner", "restarted"],
)
def test_a_line_runs_from_before_the_event_to_the_end_of_the_process(views, killed, joins, line):
    assert trace_sizes(Process("a:1", "joiner", killed, views), 10.0, -1.0, 5.0, joins=joins) == line
