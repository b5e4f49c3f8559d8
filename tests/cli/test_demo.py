"""``rapid demo``: what counts as agreement, and what is shown."""

import io
from asyncio.subprocess import Process
from typing import Any
from unittest.mock import Mock

import pytest

from rapid._tools.agent.fleet import AgentProcess
from rapid._tools.bench.machine import Machine
from rapid.cli import demo, main
from rapid.cli.agreement import disagreements, summary
from rapid.cli.demo import as_text
from rapid.cli.display import Lines, Table

Views = dict[str, list[dict[str, Any]]]


def view(version: int, size: int, t: float, **other: object) -> dict[str, Any]:
    fields = {"cluster_id": "c", "digest": f"d{version}", "joined": [], "removed": []}
    return {"t": t, "event": "view", "version": version, "size": size, **fields, **other}


@pytest.fixture
def good() -> Views:
    """Four processes; d is killed at 20."""
    return {
        "a": [view(1, 1, 5.0), view(2, 4, 10.5), view(3, 3, 21.0, removed=["d"])],
        "b": [view(2, 4, 10.6), view(3, 3, 21.5, removed=["d"])],
        "c": [view(2, 4, 10.7), view(3, 3, 21.2, removed=["d"])],
        "d": [view(2, 4, 10.9)],
    }


def test_a_run_as_it_should_be(good: Views) -> None:
    assert summary(good, ["d"], 10.0, 20.0) == {
        "nodes": 4,
        "killed": ["d"],
        "bootstrap_seconds": 0.9,
        "distinct_sizes": [1, 3, 4],
        "kill_to_view_seconds": 1.5,
        "view_changes_after_kill": 1,
        "identical_views": True,
        "agreed": True,
        "problems": [],
    }


def test_nobody_is_killed(good: Views) -> None:
    before = {name: [view for view in views if view["version"] < 3] for name, views in good.items()}
    outcome = summary(before, [], 10.0, 20.0)
    assert outcome["agreed"]
    assert outcome["kill_to_view_seconds"] is None


def test_the_killed_may_be_removed_in_two_view_changes(good: Views) -> None:
    for name in "ab":
        good[name][-1:] = [view(3, 3, 20.5, removed=["d"]), view(4, 2, 20.9, removed=["c"])]
    outcome = summary({name: good[name] for name in "abcd"}, ["c", "d"], 10.0, 20.0)
    assert outcome["view_changes_after_kill"] == 2
    assert outcome["agreed"]
    assert "in 2 view changes" in as_text(outcome)


def test_survivors_in_different_views_do_not_agree(good: Views) -> None:
    good["a"].append(view(4, 3, 22.0))
    assert summary(good, ["d"], 10.0, 20.0)["problems"] == ["the survivors are not in the same view"]


def test_it_must_be_the_killed_who_are_removed(good: Views) -> None:
    for name in "abc":
        good[name][-1]["removed"] = ["c"]
    outcome = summary(good, ["d"], 10.0, 20.0)
    assert not outcome["agreed"]
    assert outcome["problems"] == ["d is still in the last view", "c was removed and had not been killed"]


@pytest.mark.parametrize("field", ["cluster_id", "digest", "size"])
def test_the_same_version_must_be_the_same_view(good: Views, field: str) -> None:
    assert disagreements(good) == []
    good["c"][0][field] = "other"
    assert disagreements(good) == [f"version 2: c has the {field} other, a has {good['a'][1][field]}"]


def test_a_gap_is_a_disagreement(good: Views) -> None:
    del good["a"][1]
    assert disagreements(good) == ["a has reported version 3 after 1"]


def test_a_view_reported_twice_is_a_disagreement(good: Views) -> None:
    good["d"] *= 2
    assert disagreements(good) == ["d has reported version 2 after 2"]


def test_a_silent_process_is_a_disagreement(good: Views) -> None:
    good["e"] = []
    assert disagreements(good) == ["e has reported no view"]


def test_the_summary_for_people(good: Views) -> None:
    text = as_text(summary(good, ["d"], 10.0, 20.0))
    assert "0.900 s until all 4 processes saw each other" in text
    assert "view sizes reported: 1, 3, 4" in text
    assert "1.500 s until all 3 survivors had removed the 1 killed, in 1 view change" in text
    assert "all survivors have the same view" in text
    assert "PROBLEM" not in text
    good["a"][1]["digest"] = "other"
    text = as_text(summary(good, ["d"], 10.0, 20.0))
    assert "PROBLEM    version 2" in text
    assert "do NOT agree" in text


@pytest.mark.parametrize("arguments", [["--nodes", "1"], ["--nodes", "10", "--kill", "5"], ["--kill", "-1"]])
def test_what_cannot_be_shown(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["demo", *arguments]) == 2
    assert "kill fewer than half" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["--voters", "0"], "cannot have 0 voters among 30 nodes"),
        (["--voters", "30"], "cannot have 30 voters among 30 nodes"),
        (["--voters", "5", "--kill", "26"], "25 of 30"),
    ],
)
def test_only_members_without_a_vote_are_killed(
    arguments: list[str], problem: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["demo", *arguments]) == 2
    assert problem in capsys.readouterr().err


def agents(views: Views) -> list[AgentProcess]:
    """What the processes of these views look like to the displays."""
    shown = []
    for name, reports in views.items():
        agent = AgentProcess(Mock(spec=Process))
        agent.endpoint = name
        agent.views = list(reports)
        shown.append(agent)
    return shown


def test_lines(good: Views, capfd: pytest.CaptureFixture[str]) -> None:
    shown = agents(good)
    shown[3].is_killed = True
    last = [agent.views.pop() for agent in shown[:3]]
    with Lines() as display:
        display.phase("begun")
        display.show(shown)
        for agent, newest in zip(shown[:3], last, strict=True):
            agent.views.append(newest)
            display.show(shown)
            display.show(shown)
    lines = [line[8:].strip() for line in capfd.readouterr().out.splitlines()]
    assert lines == [
        "begun",
        "version 2, size 4: first seen by a",
        "version 3, size 3: first seen by a",
        "version 3, size 3: seen by all",
    ]


def test_the_table(good: Views) -> None:
    console = pytest.importorskip("rich.console").Console(file=io.StringIO(), width=100)
    shown = agents(good)
    shown[3].is_killed = True
    table = Table()
    table.phase("begun")
    table.show(shown)
    console.print(table.rendered())
    text = console.file.getvalue()
    assert "begun" in text
    assert text.count("v3   sees 3") == 3
    assert "killed" in text
    assert "version 3, size 3: seen by 3" in text


@pytest.mark.parametrize(
    ("nodes", "descriptors", "cause"),
    [(1000, 10**6, "GB are available"), (100, 256, "ulimit"), (10**12, 10**6, "32,768")],
)
def test_a_size_that_does_not_fit_is_refused(nodes, descriptors, cause, monkeypatch, capsys):
    monkeypatch.setattr(demo, "read_machine", lambda: Machine(2, 8 * 10**9, 8 * 10**9, descriptors))
    monkeypatch.setattr(demo, "_until_signal", lambda _: pytest.fail("it starts processes"))
    assert main(["demo", "--nodes", str(nodes)]) == 2
    assert cause in capsys.readouterr().err
