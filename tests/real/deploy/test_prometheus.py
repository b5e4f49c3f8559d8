"""The files in deploy/prometheus under a real Prometheus; run by `make prometheus`."""

import json
import re
import secrets
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode

import pytest
import yaml

from rapid._tools.bench.checkout import ROOT

from .processes import running, wait_until

pytestmark = [pytest.mark.prometheus, pytest.mark.timeout(600)]

HERE = Path(__file__).parent
SHIPPED = ROOT / "deploy" / "prometheus"
RULES = yaml.safe_load((SHIPPED / "alerts.yml").read_text(encoding="utf-8"))["groups"][0]["rules"]
RAPID = [sys.executable, "-m", "rapid"]
TOKEN = secrets.token_hex(16)


@pytest.fixture(autouse=True)
def programs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAPID_ADMIN_TOKEN", TOKEN)
    if not (shutil.which("prometheus") and shutil.which("promtool")):
        pytest.fail("prometheus or promtool not found: run make prometheus", pytrace=False)


def promtool(*arguments: str | Path) -> None:
    done = subprocess.run(["promtool", *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_configuration_and_the_rules_are_valid() -> None:
    promtool("check", "config", "--lint-fatal", SHIPPED / "prometheus.yml")


def test_every_rule_passes_its_unit_test() -> None:
    promtool("test", "rules", HERE / "alerts_test.yml")
    tests = yaml.safe_load((HERE / "alerts_test.yml").read_text(encoding="utf-8"))["tests"]
    fired = {case["alertname"] for test in tests for case in test["alert_rule_test"] if case["exp_alerts"]}
    assert fired == {rule["alert"] for rule in RULES}


class Agent(NamedTuple):
    process: subprocess.Popen[bytes]
    endpoint: str
    admin: str


class Servers:
    """Starts agents, a worker and Prometheus on free ports. The agents listen so that they need the token."""

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        self._stack = stack
        self._directory = directory
        self._prometheus = ""

    def start_agent(self, name: str, *options: str) -> Agent:
        command = [*RAPID, "agent", "--listen=127.0.0.1:0", "--admin=0.0.0.0:0", "--json", *options]
        process, log = self._start(name, command)
        admin = "127.0.0.1:" + _find(log, r'"url": "http://[\d.]+:(\d+)')
        _find(log, r'"event": "(view)"')
        # the agents share a host, so each announces its own port
        subprocess.run([*RAPID, "update", f"--admin={admin}", f"--metadata=metrics={admin}"], check=True)
        return Agent(process, _find(log, r'"listening", "endpoint": "([\d.:]+)'), admin)

    def start_worker(self, seed: str) -> None:
        _, log = self._start("worker", [sys.executable, str(HERE / "worker.py"), seed])
        _find(log, "(working)")

    def start_prometheus(self, agents: list[Agent]) -> None:
        """Run the shipped configuration, with these agents and with shorter intervals."""
        configuration = yaml.safe_load((SHIPPED / "prometheus.yml").read_text(encoding="utf-8"))
        configuration["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        configuration["rule_files"] = [str(SHIPPED / name) for name in configuration["rule_files"]]
        (job,) = configuration["scrape_configs"]
        for source, agent in zip(job["http_sd_configs"], agents, strict=True):
            source.update(url=re.sub(r"//[^/]+", f"//{agent.admin}", source["url"]), refresh_interval="1s")
        (self._directory / "rapid-admin-token").write_text(f"{TOKEN}\n")
        file = self._directory / "prometheus.yml"
        file.write_text(yaml.safe_dump(configuration))
        options = [f"--config.file={file}", f"--storage.tsdb.path={self._directory / 'data'}"]
        _, log = self._start("prometheus", ["prometheus", "--web.listen-address=127.0.0.1:0", *options])
        self._prometheus = _find(log, r'msg="Listening on".* address=([\d.:]+)')
        _find(log, "(Server is ready)")

    def query(self, expression: str) -> list[dict[str, str]]:
        """Return the labels of each series in the result."""
        with closing(HTTPConnection(self._prometheus, timeout=60)) as connection:
            connection.request("GET", f"/api/v1/query?{urlencode({'query': expression})}")
            result: list[dict[str, Any]] = json.load(connection.getresponse())["data"]["result"]
        return [series["metric"] for series in result]

    def expect(self, expression: str, count: int = 1) -> None:
        """Wait until the expression has this many series."""
        wait_until(
            lambda: len(self.query(expression)) == count,
            lambda: f"{expression} is {self.query(expression)}; see the logs in {self._directory}",
        )

    def expect_alert(self, name: str, count: int = 1) -> None:
        """Wait until an alert is pending or firing. The unit tests cover the time between the two."""
        self.expect(f'ALERTS{{alertname="{name}"}}', count)

    def _start(self, name: str, command: list[str]) -> tuple[subprocess.Popen[bytes], Path]:
        log = self._directory / f"{name}.log"
        return self._stack.enter_context(running(command, log)), log


def _find(log: Path, pattern: str) -> str:
    wait_until(lambda: re.search(pattern, log.read_text()), lambda: f"no {pattern} in:\n{log.read_text()}")
    return str(re.findall(pattern, log.read_text())[0])


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[Servers]:
    with ExitStack() as stack:
        yield Servers(stack, tmp_path)


def test_prometheus_discovers_the_members_and_real_faults_raise_the_alerts(servers: Servers) -> None:
    first = servers.start_agent("first")
    voters = [first, *(servers.start_agent(name, f"--seed={first.endpoint}") for name in ("second", "third"))]
    servers.start_prometheus(voters)
    # three agents list each member, and it is scraped once
    servers.expect("rapid_cluster_size == 3", 3)
    assert {series["member"] for series in servers.query("up == 1")} == {one.endpoint for one in voters}
    assert servers.query("ALERTS") == []

    # no configuration names the worker
    servers.start_worker(first.endpoint)
    servers.expect("rapid_cluster_size == 4", 4)
    for name in {name for rule in RULES for name in re.findall(r"rapid_\w+", rule["expr"])}:
        servers.expect(f"count({name})")
    servers.expect_alert("RapidItemsWithoutWorker")
    assert [alert["name"] for alert in servers.query("ALERTS")] == ["orphan"]

    for voter in voters[1:]:
        voter.process.kill()
    servers.expect_alert("RapidQuorumLost", 2)
    servers.expect_alert("RapidExclusiveWorkOverran")


def test_a_second_cluster_raises_both_of_its_alerts(servers: Servers, tmp_path: Path) -> None:
    seeds = tmp_path / "seeds"
    founder = servers.start_agent("founder")
    seeds.write_text(f"{founder.endpoint}\n")
    quick = "--set=seed_probe_interval=0.5"
    member = servers.start_agent("member", f"--seed-file={seeds}", "--bootstrap-expect=1", quick)
    other = servers.start_agent("other")
    servers.start_prometheus([founder, member, other])
    servers.expect_alert("RapidSecondCluster")
    # increase() needs a sample from before the event
    servers.expect("rapid_other_clusters_found_total == 0", 3)
    seeds.write_text(f"{founder.endpoint}\n{other.endpoint}\n")
    servers.expect('count(ALERTS{alertname="RapidOtherClusterFound"})')
