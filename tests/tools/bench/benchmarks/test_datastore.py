"""The data store under a black hole: the detector that it is compared with, and the figure."""

import sys
from pathlib import Path
from typing import Any

import pytest

from benchmarks.applications import datastore
from benchmarks.applications.datastore import partner, rings
from benchmarks.applications.figures import plot_datastore, summarize_datastore
from benchmarks.applications.heartbeats import INTERVAL, TIMEOUT, Heartbeats, Message
from benchmarks.output import DB
from rapid._tools.bench.checkout import ROOT
from rapid._tools.bench.network import obstacle
from rapid._tools.bench.rings import most_rings
from tests.support.processes import run_command
from tests.tools.bench.fakes import environment, read_measurements

EVERYONE = [f"10.77.0.{number}:7400" for number in range(1, 17)]


class Servers:
    """All of them, in steps of a heartbeat's time; what is sent arrives at once, unless it is cut off."""

    def __init__(self, *names: str) -> None:
        self.now = 0.0
        self.cut: set[frozenset[str]] = set()
        self.each = {name: Heartbeats(name, names, 0.0) for name in names}

    def step(self) -> None:
        self.now += INTERVAL
        for name, server in self.each.items():
            self.send(name, [server.beat(), *server.check(self.now)])

    def send(self, sender: str, messages: list[Message]) -> None:
        for message in messages:
            for name, server in self.each.items():
                if name != sender and frozenset((sender, name)) not in self.cut:
                    self.send(name, server.receive(message, self.now))

    def opinions(self) -> set[tuple[str, ...]]:
        return {tuple(server.living) for server in self.each.values()}


class TestHeartbeats:
    def test_without_faults_every_server_sees_all_others_alive(self) -> None:
        servers = Servers("a", "b", "c", "d")
        for _ in range(20):
            servers.step()
            assert servers.opinions() == {("a", "b", "c", "d")}

    def test_a_server_that_is_silent_for_all_is_dead_for_all(self) -> None:
        servers = Servers("a", "b", "c", "d")
        servers.cut = {frozenset(("a", other)) for other in "bcd"}
        while servers.now <= TIMEOUT + INTERVAL:
            servers.step()
        assert {tuple(servers.each[name].living) for name in "bcd"} == {("b", "c", "d")}

    def test_heartbeats_remove_a_live_server_again_and_again_behind_a_black_hole(self) -> None:
        servers = Servers("a", "b", "c", "d")
        servers.cut = {frozenset(("a", "d"))}
        deaths = 0
        received = servers.each["b"].receive

        def receive(message: Message, now: float) -> list[Message]:
            nonlocal deaths
            answer = received(message, now)
            deaths += "a" not in servers.each["b"].living
            return answer

        servers.each["b"].receive = receive  # type: ignore[method-assign] # to see between two messages
        for _ in range(30):
            servers.step()
        assert deaths > 3
        assert "a" in servers.each["c"].living, "it has denied it"

    def test_an_invalid_heartbeat_is_rejected(self) -> None:
        with pytest.raises(ValueError, match="not a message of a server"):
            Heartbeats("a", ["a", "b"], 0.0).receive({"hello": "b"}, 1.0)


def test_the_black_hole_lies_between_members_that_share_few_rings() -> None:
    leader = EVERYONE[3]
    held = {other: rings(other, leader, EVERYONE) for other in EVERYONE}
    assert sum(held.values()) == 10
    assert most_rings(leader, EVERYONE) == max(rings(leader, other, EVERYONE) for other in EVERYONE)
    for seed in range(20):
        other = partner(leader, EVERYONE, seed)
        assert other != leader
        assert max(held[other], rings(leader, other, EVERYONE)) < 3


def a_run(system: str) -> dict[str, Any]:
    """Twenty transactions a second from 100 on; struck at 110, when two seconds are lost; over at 120."""
    done = [[100 + n / 20, 0.01] for n in range(400) if not 110 <= 100 + n / 20 < 112]
    leaders = [[99.0, "a", "a"], [99.0, "b", "a"], [110.5, "b", "b"], [112.0, "b", "a"]]
    return {
        "system": system,
        "begun": 100.0,
        "struck": 110.0,
        "ended": 120.0,
        "leaders": leaders,
        "done": done,
        "dropped": 9,
    }


class TestFigure:
    def test_rate_changes_and_gaps_follow_from_a_run(self) -> None:
        found = summarize_datastore(a_run("heartbeats"))
        assert (found["per_second_before"], found["per_second_after"], found["kept_percent"]) == (20, 16, 80)
        assert found["serialiser_changes"] == 2
        assert found["longest_gap_seconds"] == found["gap_seconds"] == pytest.approx(2.0)

    @pytest.mark.slow
    def test_the_figure_has_a_panel_for_each_system(self, tmp_path: Path) -> None:
        plot_datastore([a_run("rapid"), a_run("heartbeats")], tmp_path)
        assert (tmp_path / "figure.svg").read_text().count("seconds since the black hole") == 2


def test_without_root_rights_the_benchmark_names_the_problem(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(datastore, "obstacle", lambda: "only root may make network namespaces")
    monkeypatch.setattr(sys, "argv", ["datastore"])
    assert datastore.main() == 3
    assert "no network to break: only root may" in capsys.readouterr().err


@pytest.mark.network
@pytest.mark.timeout(300)
def test_a_black_hole_changes_the_views_of_heartbeats_and_not_of_rapid(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv(DB, str(tmp_path / "db"))
    if (reason := obstacle()) is not None:
        pytest.skip(f"no network to break: {reason}")
    command = [sys.executable, "-m", "benchmarks.applications.datastore", "--out", str(tmp_path)]
    command += ["--servers", "12", "--clients", "4", "--rate", "50", "--settle", "3"]
    command += ["--before", "3", "--after", "10"]
    done = run_command(*command, cwd=ROOT, env=environment(), check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    runs = read_measurements(tmp_path / "db")
    assert all(run["dropped_packets"] > 0 for run in runs.values())
    assert runs["rapid"]["serialiser_changes"] == 0
    assert runs["heartbeats"]["serialiser_changes"] > 0
