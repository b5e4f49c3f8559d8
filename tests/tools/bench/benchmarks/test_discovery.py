"""The benchmark of service discovery: its figures, and a small run where nginx is installed."""

import os
import shutil
import sys
from pathlib import Path
from typing import Any

import pytest

from benchmarks.applications import discovery
from benchmarks.applications.balancer import http_address
from benchmarks.applications.figures import plot_discovery, summarize_discovery
from benchmarks.applications.visitors import visit
from benchmarks.output import DB, percentile
from examples.service_discovery.backend import serve
from rapid._tools.bench.addresses import free_addresses
from rapid._tools.bench.checkout import ROOT
from tests.support.processes import run_command
from tests.tools.bench.fakes import environment, read_measurements

needs_nginx = pytest.mark.skipif(
    shutil.which("nginx", path=f"{os.environ.get('PATH', '')}:/usr/sbin") is None,
    reason="there is no command nginx; on Debian: apt-get install nginx-light",
)


def a_run(system: str) -> dict[str, Any]:
    """A request a tenth of a second; one in the second after the failure takes long and fails."""
    done = [[100 + n / 10, 0.001, 200] for n in range(200)]
    done[105] = [110.5, 5.0, 0]
    return {
        "system": system,
        "begun": 100.0,
        "struck": 110.0,
        "ended": 120.0,
        "reloads": [[111.0, 28], [113.5, 27]],
        "done": done,
    }


class TestFigure:
    def test_reloads_and_latencies_follow_from_a_run(self) -> None:
        found = summarize_discovery(a_run("rapid"))
        assert (found["reloads"], found["last_reload_seconds"], found["failed_requests"]) == (2, 3.5, 1)
        assert (found["p99_before_ms"], found["p99_after_ms"], found["longest_after_ms"]) == (1, 1, 5000)

    def test_a_percentile_is_the_nearest_value_at_or_above_it(self) -> None:
        values = [float(value) for value in range(1, 101)]
        assert [percentile(values, percent) for percent in (1, 50, 99, 99.9, 100)] == [1, 50, 99, 100, 100]
        assert percentile([], 50) == 0

    @pytest.mark.slow
    def test_the_figure_has_a_panel_for_each_system(self, tmp_path: Path) -> None:
        plot_discovery([a_run("rapid"), a_run("memberlist")], tmp_path)
        assert (tmp_path / "figure.svg").read_text().count("seconds since the failure") == 2


class TestVisits:
    async def test_a_visit_gives_the_status_or_zero_without_an_answer(self) -> None:
        silent, answering = free_addresses(2)
        async with await serve(answering):
            host, _, port = answering.rpartition(":")
            assert await visit(host, int(port)) == 200
        assert await visit("127.0.0.1", int(silent.rpartition(":")[2])) == 0


def test_a_backend_has_an_http_address_beside_its_members_address() -> None:
    assert http_address("127.0.0.1:7401") == "127.0.0.2:7401"


def test_a_missing_nginx_ends_the_benchmark_with_a_message(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("shutil.which", lambda *_, **__: None)
    monkeypatch.setattr(sys, "argv", ["discovery"])
    assert discovery.main() == 3
    assert "there is no command nginx" in capsys.readouterr().err


@pytest.mark.slow
@needs_nginx
@pytest.mark.timeout(180)
def test_a_small_run_of_the_benchmark_writes_results_and_a_figure(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv(DB, str(tmp_path / "db"))
    command = [sys.executable, "-m", "benchmarks.applications.discovery", "--out", str(tmp_path)]
    command += ["--peers", "rapid", "--backends", "4", "--failures", "1", "--rate", "20"]
    command += ["--settle", "0.5", "--before", "1", "--after", "8"]
    done = run_command(*command, cwd=ROOT, env=environment(), check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    run = read_measurements(tmp_path / "db")["rapid"]
    assert run["failed_requests"] < run["requests"] == 180
    assert run["reloads"] <= 1
    assert (tmp_path / "figure.svg").exists()
