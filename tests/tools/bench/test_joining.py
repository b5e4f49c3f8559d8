"""``--seeds`` and ``--encrypt``, and the batches in which the gossip libraries report their views."""

import argparse
import json
import re
from unittest.mock import Mock

import pytest

from rapid._tools.bench import export
from rapid._tools.bench.embedded import contract
from rapid._tools.bench.joining import Joining
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import Store
from rapid._tools.bench.trial import list_sizes
from rapid.cli import bench
from rapid.errors import RapidError
from tests.support.processes import run_python


def parse(text):
    bench.configure(parser := argparse.ArgumentParser())
    return parser.parse_args(["run", "bootstrap", "--nodes=3", *text.split()])


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ("--seeds witness --peers rapid,memberlist,kinship", "memberlist, kinship"),
        ("--encrypt --peers zookeeper", "zookeeper"),
        ("--seeds 4", "--seeds 4"),
        ("--seeds 3 --simulated 10", "--simulated"),
        ("--seeds 3 --slow 2", "--seeds=3"),
        ("--encrypt --inventory absent.yml", "--inventory"),
    ],
)
def test_a_missing_combination_is_named_before_anything_runs(options, named, tmp_path):
    args = parse(options)
    args.db = tmp_path / "db"
    with pytest.raises(RapidError, match=re.escape(named)):
        args.action(args)
    assert not args.db.exists()


@pytest.mark.slow
@pytest.mark.linux
def test_each_set_up_forms_a_cluster_and_keeps_its_own_results(tmp_path):
    command = (
        "-m rapid bench run bootstrap --nodes=3 --runs=1 --settle=0 --resume --peers=rapid,rapid-embedded"
    )
    for options in "", "--seeds=3 --encrypt", "--seeds=all --spread=0.1", "--seeds=witness":
        run_python(*f"{command} {options}".split(), "--db", tmp_path / "db")
    with Store(tmp_path / "db") as store:
        runs = list(load(store))
    found = [(row["seeds"], row["encrypt"]) for row in export.list_rows(runs)]
    assert found[::2] == found[1::2] == [(1, False), (3, True), ("all", False), ("witness", False)]
    assert len(sections(runs, compare_commits=False)) == 4
    for run in runs:
        first_view = min(process.views[0][0] for process in run.members())
        assert (first_view < run.at("released").at) == (run.joining.seeds == 1)


def test_a_batch_keeps_the_time_of_each_view_and_never_delays_the_full_one(monkeypatch, capsys):
    monkeypatch.setattr(contract, "time", clock := Mock())
    monkeypatch.setattr(contract.threading, "Timer", timer := Mock())
    printer, views = contract.SizePrinter(until=6), [(1, 2), (1.5, 3), (3, 4), (3.25, 5), (3.5, 6), (3.75, 5)]
    for at, size in views:
        clock.time.return_value = at
        printer.add(size)
        if size == 3:
            timer.call_args.args[1]()
    lines = list(map(json.loads, capsys.readouterr().out.splitlines()))
    assert [line["size"] for line in lines] == [3, 6, 5]
    assert list(list_sizes(lines)) == views


@pytest.mark.parametrize(("seeds", "voters", "expected"), [(3, 5, 2), (20, 5, 3), (20, 0, 11)])
def test_a_start_expects_a_majority_of_the_seeds_that_vote(seeds, voters, expected):
    assert f"--bootstrap-expect={expected}" in Joining(seeds).list_rapid_options(voters)
