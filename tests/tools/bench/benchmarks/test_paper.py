"""``make paper``: its plan, the report, and the tables of the docs."""

import argparse
import re
from dataclasses import replace

import pytest

from benchmarks import output
from benchmarks.output import Result
from benchmarks.paper import __main__ as command
from benchmarks.paper import execute, install, plan, simulations
from benchmarks.paper.documents import MARKED, copy_plots, rewrite_pages, write_report
from benchmarks.paper.page import TABLES
from benchmarks.paper.plan import PARTS, RESULTS, Part, Scale, Setup, Step, plan_batches
from benchmarks.paper.results import STEP, Results, is_done, read_runs
from benchmarks.paper.tables import MixedOrigins
from rapid._tools.bench.meter import Moment
from rapid._tools.bench.store import FAILED, MISSING, OK, SPOILED, Plan, Store
from rapid._tools.bench.tables import format_number
from rapid.cli import bench
from tests.tools.bench.fakes import ORIGIN, bootstrap_of_three, crash_of_four, missing


def open_store(out, part):
    (out / part).mkdir(exist_ok=True)
    return Store(out / part / RESULTS)


def add_bootstrap(out, part, system, origin=ORIGIN):
    with open_store(out, part) as store:
        bootstrap_of_three(store, store.session(origin), system)


def add_simulation(out, origin=ORIGIN):
    with open_store(out, "simulated") as store:
        run = store.begin(store.session(origin), Plan("bootstrap", "rapid-voters", "", 1000, 1))
        store.end(run, OK, measurements={"bootstrap_seconds": 3.25, "bootstrap_sizes": 2})


def report(out):
    file, refused = write_report(out)
    return file.read_text().replace("\N{EN DASH}", "-"), refused


class TestReport:
    def test_published_measured_and_simulated_values_stand_side_by_side(self, tmp_path):
        add_bootstrap(tmp_path, "plain", "rapid-embedded")
        add_bootstrap(tmp_path, "peers", "memberlist")
        add_simulation(tmp_path, replace(ORIGIN, cpu="another"))
        with open_store(tmp_path, "peers") as store:
            missing(store, store.session(ORIGIN), "casty")
        text, refused = report(tmp_path)
        assert refused == []
        assert (
            "| members | source | rapid | rapid, five voters | memberlist | ZooKeeper | casty |\n"
            "|---|---|---|---|---|---|---|\n"
            "| 3 | measured | 2.5 | - | 2.5 | - | missing |\n"
            "| 1,000 | paper | ~30 | ~38 | ~43 | ~33 | - |\n"
            "| 1,000 | simulated | - | 3.2 | - | - | - |\n"
        ) in text
        assert "one run; commit aaaa; Abacus, 2 cores" in text
        assert "others' CPU 33 % (at most 33 %)" in text
        assert "- peers, casty: missing: install Go" in text

    @pytest.mark.parametrize(
        ("change", "problem"),
        [({"code": "bbbb"}, "commits: aaaa (plain), bbbb (peers)"), ({"cores": 4}, "machines: Abacus, 2")],
    )
    def test_a_table_with_two_origins_is_refused(self, tmp_path, change, problem):
        add_bootstrap(tmp_path, "plain", "rapid-embedded")
        add_bootstrap(tmp_path, "peers", "memberlist", replace(ORIGIN, **change))
        text, refused = report(tmp_path)
        assert f"'Bootstrap, s (figure 5)' would mix {problem}" in refused[0]
        assert "| measured | 2.5" not in text
        page = tmp_path / "page.md"
        page.write_text(before := "<!-- figures: headline -->\nold\n<!-- end -->\n")
        with pytest.raises(MixedOrigins):
            rewrite_pages(Results.read(tmp_path), [page])
        assert page.read_text() == before

    def test_the_headline_counts_a_run_once_for_all_its_figures(self, tmp_path):
        add_bootstrap(tmp_path, "plain", "rapid-embedded")
        with open_store(tmp_path, "plain") as store:
            run = store.begin(store.session(ORIGIN), Plan("crash", "rapid-embedded", "1", 3, 1))
            store.end(run, OK, measurements={"crash_seconds": 1.5, "crash_views": 1})
        assert "; one run;" in TABLES["headline"](Results.read(tmp_path)).caption()

    def test_the_bootstrap_by_size_gives_a_table_with_its_floor_and_a_plot(self, tmp_path):
        for system in ("rapid-embedded", "memberlist"):
            add_times(tmp_path, "setups", system, [2.5], plan.RECOMMENDED)
        add_times(tmp_path, "setups", "grpcio", [1])
        assert (
            "| members | rapid | memberlist | bare grpcio | lower of rapid and kinship |\n"
            "|---|---|---|---|---|\n"
            "| 100, 3 seeds | 2.5 | 2.5 | 1 | - |\n\n"
        ) in report(tmp_path)[0]
        copy_plots(tmp_path, tmp_path)
        assert "memberlist" in (tmp_path / "bootstrap.svg").read_text()

    def test_the_picture_of_the_readme_shows_the_runs_of_its_table(self, tmp_path):
        for part, system, seconds in (
            ("plain", "rapid-embedded", 2), ("peers", "kinship-raised", 7), ("peers", "zookeeper", 9)
        ):  # fmt: skip
            with open_store(tmp_path, part) as store:
                crash_of_four(store, store.session(ORIGIN), system, seconds)
        copy_plots(tmp_path, tmp_path)
        legend = re.findall(r">(\w+): 1 change, done after (\d+) s<", (tmp_path / "removal.svg").read_text())
        assert legend == [("Rapid", "2"), ("kinship", "7")]
        assert "| seconds to remove a killed tenth of 4 members | 2 | - | 7 |" in report(tmp_path)[0]

    def test_the_restart_among_five_has_its_own_row(self, tmp_path):
        with open_store(tmp_path, "peers") as store:
            for nodes, options in (80, (("fraction", 0.1),)), (5, ()):
                run = store.begin(
                    store.session(ORIGIN), Plan("churn", "rapid-embedded", "1", nodes, 1, options)
                )
                store.end(run, OK, measurements={"restart_seconds": nodes / 10})
        text = report(tmp_path)[0]
        rows = re.findall(r"rolling restart of ([\w, ]+) \| ([\d.]+)", text)
        assert rows == [("80", "8"), ("5, s", "0.50"), ("80, s", "8")], "the headline has only the larger"

    @pytest.mark.parametrize("in_turn", [False, True])
    def test_the_caption_of_the_faults_says_how_the_systems_ran(self, tmp_path, in_turn):
        setup = Setup(tmp_path, Scale(), faults_in_turn=in_turn)
        assert {batch.jobs for batch in plan_batches(setup, ["faults"], 1)} == {1 if in_turn else 6}
        with open_store(tmp_path, "faults") as store:
            for one in (
                Plan("loss-in", "casty", "1", 3, 1),
                Plan(STEP, "a", "", 0, 1, variant=setup.describe()),
            ):
                store.end(store.begin(store.session(ORIGIN), one), OK, measurements={"is_exact": 0})
        caption = TABLES["faults"](Results.read(tmp_path)).caption()
        assert ("PARTS=faults OPTIONS=--faults-in-turn`" in caption) == in_turn != ("at once" in caption)

    def test_the_stability_table_gives_the_range_of_view_changes(self, tmp_path):
        with open_store(tmp_path, "stability") as store:
            for number, views in enumerate((3, 5, 9)):
                run = store.begin(store.session(ORIGIN), Plan("loss-out", "memberlist", "1", 10, number))
                store.end(run, OK, measurements={"fault_views": views, "healthy_removed": number})
        assert "| 80 % outbound loss, memberlist | 5 (3 to 9) | 1 (0 to 2) |" in report(tmp_path)[0]

    def test_a_simulation_of_another_commit_is_refused_too(self, tmp_path):
        add_bootstrap(tmp_path, "plain", "rapid-embedded")
        add_simulation(tmp_path, replace(ORIGIN, code="bbbb"))
        assert "aaaa (plain), bbbb (simulated)" in report(tmp_path)[1][0]

    def test_failed_runs_are_counted_and_spoiled_ones_only_named(self, tmp_path):
        add_bootstrap(tmp_path, "plain", "rapid-embedded")
        with open_store(tmp_path, "plain") as store:
            for system, outcome, problem in (
                ("rapid-embedded", FAILED, "timed out after 45 s: no view"),
                ("rapid-embedded", SPOILED, "host b was lost"),
                ("rapid-voters", FAILED, "timed out after 45 s: no view"),
            ):
                run = store.begin(store.session(ORIGIN), Plan("bootstrap", system, "1", 3, 2))
                store.end(run, outcome, problem)
        text, _ = report(tmp_path)
        assert "| 3 | measured | 2.5; 1 of 2 timed out | not within 45 s |" in text
        assert "spoiled: host b was lost" in text

    @pytest.mark.parametrize(
        ("value", "text"), [(0.0132, "0.013"), (0.996, "1.0"), (9.97, "10"), (1, "1"), (24712.5, "24,712")]
    )
    def test_numbers_have_two_digits_and_no_exponent(self, value, text):
        assert format_number(value, 2) == text


def test_the_results_of_a_script_are_printed_stored_and_tabulated(tmp_path, monkeypatch, capsys):
    (tmp_path / "torchrun").mkdir()
    monkeypatch.setenv(output.DB, str(tmp_path / "torchrun" / RESULTS))
    for seconds in (5, 7):
        output.record([Result("torchrun", "rapid", 3, {"seconds": seconds}, "kill")])
    output.record([Result("torchrun", "c10d", 3, {}, "kill", "the job fails")])
    printed = capsys.readouterr().out
    assert "| rapid kill | 3 | 1 | 7 |" in printed
    assert "c10d kill, N = 3, 1 failed: the job fails" in printed
    assert "| the first of three nodes is killed | 6 (5 to 7) s | the job fails |" in report(tmp_path)[0]


def test_the_tables_of_a_busy_application_keep_their_runs_apart(tmp_path, monkeypatch):
    for part, system, variant, values in (
        ("busy", "rapid", "json", {"removals": 0, "interruptions": 1, "work_per_second": 9}),
        ("busy", "rapid", "json, 3 busy", {"removals": 2, "interruptions": 8}),
        ("throughput", "rapid", "json", {"removals": 5, "work_per_second": 3}),
        ("throughput", "none", "json", {"work_per_second": 4}),
    ):
        (tmp_path / part).mkdir(exist_ok=True)
        monkeypatch.setenv(output.DB, str(tmp_path / part / RESULTS))
        output.record([Result("busy", system, 3, values, variant)])
    text, _ = report(tmp_path)
    for row in "again | 0 | 1 |", "again, in all three processes | 2 | 8 |", "again | 3 | 4 | 0.75 |":
        assert row in text


def add_times(out, part, system, times, joining=plan.ONE_SEED, nodes=100):
    with open_store(out, part) as store:
        for number, seconds in enumerate(times, 1):
            planned = Plan("bootstrap", system, "1", nodes, number, tuple(joining.as_options().items()))
            run = store.begin(store.session(ORIGIN), planned)
            store.end(run, OK, measurements={"bootstrap_seconds": seconds})


@pytest.mark.parametrize(
    ("times", "verdict"), [((4, 4.1, 4.2), "rapid"), ((1, 1.05, 1.1), "kinship"), ((2, 4, 5), "undecided")]
)
def test_a_table_names_the_faster_system_only_if_the_runs_show_it(tmp_path, times, verdict):
    add_times(tmp_path, "setups", "rapid-embedded", (2, 2.1, 2.2))
    add_times(tmp_path, "setups", "kinship-raised", times)
    assert TABLES["setups"](Results.read(tmp_path)).format().endswith(f"| {verdict} |")


def test_the_headline_has_the_recommended_start_beside_its_floor(tmp_path):
    add_times(tmp_path, "plain", "rapid-embedded", [9])
    add_times(tmp_path, "setups", "grpcio", [1])
    add_times(tmp_path, "setups", "rapid-embedded", [3], plan.RECOMMENDED)
    add_times(tmp_path, "setups", "rapid-embedded", [4], replace(plan.RECOMMENDED, seeds="all"))
    (row,) = TABLES["headline"](Results.read(tmp_path)).rows
    assert (row[1].values, row[-1].values) == ([3], [1])


def test_the_headline_has_the_start_of_20_beside_that_of_100_and_is_not_cut_down_to_them(tmp_path):
    for nodes in (10, 20, 100):
        add_times(tmp_path, "setups", "rapid-embedded", [nodes], plan.RECOMMENDED, nodes)
    (page := tmp_path / "page.md").write_text("<!-- figures: headline -->\nold\n<!-- end -->\n")
    assert rewrite_pages(Results.read(tmp_path), [page]) == ["headline"]
    add_times(tmp_path, "plain", "rapid-embedded", [9])
    assert [row[1].values for row in TABLES["headline"](Results.read(tmp_path)).rows] == [[20], [100]]


def test_a_system_that_times_out_runs_once_at_that_size_and_set_up(tmp_path, monkeypatch):
    slow, ran = {("memberlist", (100,), 3), ("rapid-embedded", (20,), "witness")}, []
    bench.configure(parser := argparse.ArgumentParser())

    def run_batch(batch, *_):
        (step,) = batch.steps
        if not step.runs:
            return []
        asked, options = parser.parse_args(step.command[4:]), tuple(step.joining.as_options().items())
        with open_store(tmp_path, "setups") as store:
            for peer in asked.peers:
                ran.append((peer.name, asked.nodes, asked.seeds))
                planned = Plan("bootstrap", peer.name, "1", *asked.nodes, asked.runs, options)
                ending = (FAILED, "timed out after 60 s") if ran[-1] in slow else (FAILED, "it has ended")
                moments = [Moment("released", 0), Moment("failed", 60)]
                store.end(store.begin(store.session(ORIGIN), planned), *ending, moments=moments)
        return []

    monkeypatch.setattr(command, "run_batch", run_batch)
    monkeypatch.setattr(command, "origin", lambda _: ORIGIN)
    setup = Setup(tmp_path, Scale())
    command._run_batches(list(plan_batches(setup, ["setups"], 2)), setup, ORIGIN, None)
    assert len(set(ran)) == 19
    assert {case for case in ran if ran.count(case) == 1} == slow
    assert "| 20, witness | not within 60 s | - | - | - | - |" in report(tmp_path)[0]


class TestPages:
    def test_only_marked_tables_with_results_are_replaced(self, tmp_path):
        add_bootstrap(tmp_path, "plain", "rapid-embedded")
        page = tmp_path / "page.md"
        marked = (f"<!-- figures: {name} -->\nold {name}\n<!-- end -->" for name in ("peers", "calls"))
        page.write_text("\n\nProse.\n\n".join(marked))
        assert rewrite_pages(Results.read(tmp_path), [page]) == ["calls"]
        text = page.read_text()
        assert "| warm bootstrap of 3, s | 2.5 |" in text
        assert "`make paper PARTS=plain`" in text
        assert [text.count(each) for each in ("Prose.", "Abacus", "aaaa", "old ")] == [1, 1, 1, 1]
        rewrite_pages(Results.read(tmp_path), [page])
        assert page.read_text() == text

    def test_the_failover_of_the_readme_needs_only_its_own_part(self, tmp_path, monkeypatch):
        (tmp_path / "exclusive").mkdir()
        monkeypatch.setenv(output.DB, str(tmp_path / "exclusive" / RESULTS))
        output.record(
            Result("exclusive", system, 5, {"nobody_seconds": least + more + run, "two_seconds": 0}, fault)
            for system, least in (("exclusive", 0), ("plain", 50), ("election", 10))
            for more, fault in enumerate(("restart", "kill", "stop", "cut"))
            for run in range(3)
        )
        (page := tmp_path / "page.md").write_text("<!-- figures: failover -->\nold\n<!-- end -->")
        assert rewrite_pages(Results.read(tmp_path), [page]) == []
        assert "singleton | 2 | 3 | 4 |\n| kazoo's Election | 12 | 13 | 14 |\n\n<!-- end" in page.read_text()

    def test_each_marker_in_the_docs_has_a_table_of_its_own(self):
        names = [match["name"] for page in command.PAGES for match in MARKED.finditer(page.read_text())]
        assert len(names) == len(set(names) & {*TABLES})


class TestPlan:
    @pytest.mark.parametrize(
        ("cores", "gigabytes", "nodes", "larger"),
        [(2, 24, 50, (200,)), (1, 2, 20, ()), (6, 48, 100, (500,)), (200, 400, 100, (1000, 1500, 2000))],
    )
    def test_sizes_follow_from_the_machines(self, cores, gigabytes, nodes, larger):
        scale = Scale.fit(cores, gigabytes * 10**9)
        assert (scale.nodes, scale.larger) == (nodes, larger)

    @pytest.mark.parametrize("inventory", [None, "hosts.yml"])
    def test_rapid_bench_accepts_each_command_and_each_run_is_planned_once(self, tmp_path, inventory):
        parser = argparse.ArgumentParser()
        bench.configure(parser)
        setup = Setup(tmp_path, Scale.fit(200, 10**12), inventory=inventory)
        batches = plan_batches(setup, list(PARTS), 2)
        steps = [(batch.part, step) for batch in batches for step in batch.steps if step.runs]
        for part, step in steps:
            is_local = part in ("noise", "setups", "stability")
            expected = None if is_local else inventory
            arguments = step.command[step.command.index("bench") + 1 :]
            assert str(parser.parse_args(arguments).inventory) == str(expected)
        runs = [(part, run) for part, step in steps for run in step.runs if part != "setups"]
        setups = [(step.joining, run) for part, step in steps for run in step.runs if part == "setups"]
        assert len(setups) == len(set(setups)) == 2 * (6 * 3 + 1)
        # six systems twice: four sizes of the lifecycle, four faults, a restart and the cold bootstrap;
        # then two rates of noise for three, the spread bootstrap of two, and two lasting faults of three
        assert len(runs) == len(set(runs)) == 2 * (6 * (4 + 4 + 2) + 2 * 3 + 2 + 2 * 3)

    def test_every_part_has_its_first_run_before_any_has_its_second(self, tmp_path):
        batches = plan_batches(Setup(tmp_path, Scale()), ["growth", "calls", "plain"], 2)
        assert [batch.part for batch in batches] == ["plain", "calls", "growth", "plain", "calls"]

    def test_a_failed_run_is_not_repeated_but_a_missing_peer_is(self, tmp_path):
        with open_store(tmp_path, "peers") as store:
            for system, outcome in (("casty", FAILED), ("kinship", MISSING)):
                store.end(store.begin(store.session(ORIGIN), Plan("idle", system, "1", 3, 1)), outcome)
        steps = [Step("", (), 1, (("idle", system, 3, 1),)) for system in ("casty", "kinship")]
        assert [is_done(read_runs(tmp_path / "peers"), step) for step in steps] == [True, False]


class TestCommand:
    @pytest.fixture
    def run(self, tmp_path, monkeypatch):
        """Run the command with one part, whose steps are shell scripts. Return the exit status."""
        monkeypatch.setattr(command, "install", lambda *_: ["casty: no Python 3.12"])
        monkeypatch.setattr(command.signal, "signal", lambda *_: None)

        def run(*scripts, options="", code="aaaa", seconds=1):
            steps = [
                Step(f"step-{number}", ("sh", "-c", f"cd '{tmp_path}'; {script}"), seconds)
                for number, script in enumerate(scripts)
            ]
            part = Part("", lambda *_: (([step], 1) for step in steps), repeats=False)
            monkeypatch.setitem(plan.PARTS, "cold", part)
            monkeypatch.setattr(command, "origin", lambda _: replace(ORIGIN, code=code, dirty="+" in code))
            return command.main(["--parts=cold", f"--out={tmp_path}", *options.split()])

        return run

    def test_a_failed_step_is_named_and_only_it_runs_again(self, run, tmp_path):
        scripts = ("test -e mended || { echo no nginx >&2; exit 3; }", "echo ran >>count")
        assert run(*scripts) == 1
        text = (tmp_path / "report.md").read_text()
        assert "cold, step-0: failed: exit status 3: no nginx" in text
        assert "missing: casty: no Python 3.12" in text
        (tmp_path / "mended").touch()
        assert run(*scripts) == 0
        assert (tmp_path / "count").read_text() == "ran\n"

    def test_results_of_another_commit_stay_until_they_are_discarded(self, run, tmp_path, capsys):
        assert run("true") == 0
        assert run("true", code="bbbb") == 2
        assert "the code aaaa, but now it is bbbb" in capsys.readouterr().err
        assert run("true", code="bbbb", options="--again") == 0
        assert [run.origin.code for run in read_runs(tmp_path / "cold")] == ["bbbb"]

    def test_the_docs_are_updated_only_from_a_commit_and_with_all_systems(self, run, tmp_path, monkeypatch):
        (page := tmp_path / "page.md").write_text(before := "<!-- figures: peers -->\n<!-- end -->")
        monkeypatch.setattr(command, "PAGES", [page])
        add_bootstrap(tmp_path, "plain", "rapid-embedded")
        assert run("true", options="--update-docs") == 2
        monkeypatch.setattr(command, "install", lambda *_: [])
        assert run("true", options="--update-docs --again", code="aaaa+1234") == 2
        assert page.read_text() == before
        assert run("true", options="--update-docs") == 0
        assert "| 2.5 |" in page.read_text()

    def test_a_step_beyond_the_time_budget_is_skipped(self, run, tmp_path, capsys):
        run("touch ran", options="--minutes=1", seconds=61)
        assert not (tmp_path / "ran").exists()
        assert "skipped" in capsys.readouterr().out

    def test_a_step_that_hangs_is_ended(self, run, monkeypatch, capsys):
        monkeypatch.setattr(execute, "_SETUP", 0.05)
        assert run("exec sleep 3600", seconds=0) == 1
        assert "timed out" in capsys.readouterr().err

    def test_a_report_without_results_is_an_error(self, run, capsys):
        assert run(options="--report") == 2
        assert "has no results" in capsys.readouterr().err


def test_a_program_that_cannot_be_installed_is_named(monkeypatch):
    monkeypatch.setattr(install.shutil, "which", lambda *_, **__: None)
    monkeypatch.setattr(install, "build", lambda *_: {"casty": "no Python 3.12"})
    assert install.install(["discovery"], ["casty"]) == [
        "nginx: not installed; on Debian, as root: apt-get install nginx-light",
        "casty: no Python 3.12",
    ]


def test_a_simulated_fault_is_exact_only_if_the_faulty_member_was_removed(monkeypatch):
    monkeypatch.setattr(simulations, "STABLE_SECONDS", 1.0)
    monkeypatch.setattr(simulations, "FAULT_SECONDS", 0.5)
    assert simulations.fault("flipflop-in", 12, 5, 1) == {"is_exact": 0}
    monkeypatch.setattr(simulations, "FAULT_SECONDS", 15.0)
    assert simulations.fault("flipflop-in", 12, 5, 1)["is_exact"] == 1
