"""The peers of the benchmarks, as far as it shows without building them."""

import json
import os
import re
import signal
import socket
from asyncio.subprocess import Process
from pathlib import Path
from unittest.mock import Mock

import pytest

from benchmarks.peers.contract import Printer, parser
from rapid._tools.agent.fleet import AgentProcess, Fleet
from rapid._tools.bench import peers
from rapid._tools.bench.addresses import free_addresses
from rapid._tools.bench.peers import (
    PEERS,
    TOOLCHAIN_MISSING,
    Peer,
    build,
    build_environment,
    find_sources,
    named,
)
from rapid._tools.bench.progress import Progress
from rapid._tools.bench.trial import removals
from tests.support.processes import run_command
from tests.support.waiting import until

OTHERS = [peer for peer in PEERS if peer.folder]


class TestLines:
    def test_the_lines_that_an_agent_prints_are_parsed(self, capsys: pytest.CaptureFixture[str]) -> None:
        printer = Printer(with_members=True)
        printer.listening()
        printer.view({"b:2", "a:1"})
        agent = AgentProcess(Mock(spec=Process), "a")
        for line in capsys.readouterr().out.splitlines():
            agent.take(line.encode())
        assert agent.is_ready
        assert agent.view is not None
        assert (agent.size, agent.view["members"]) == (2, ["a:1", "b:2"])

    def test_an_agent_can_leave_the_members_out_of_its_lines(
        self, capsys: pytest.CaptureFixture[str]
    ) -> None:
        Printer(with_members=False).view({"a:1"})
        printed = json.loads(capsys.readouterr().out)
        assert (printed["size"], "members" in printed) == (1, False)


class TestCommands:
    def test_an_agents_command_has_its_address_and_every_seed(self, tmp_path: Path) -> None:
        command = named("memberlist").command("a:1", ["b:2", "c:3"], "--wait", built=tmp_path)
        agent = str(tmp_path / "memberlist" / "agent")
        assert command == [agent, "--listen", "a:1", "--seed", "b:2", "--seed", "c:3", "--wait"]

    @pytest.mark.parametrize("peer", OTHERS, ids=lambda peer: peer.name)
    def test_every_peer_accepts_the_common_options(self, peer: Peer) -> None:
        command = peer.command("a:1", ["b:2"], "--no-members", "--wait", "--exit-with-stdin")
        options, others = parser("").parse_known_args(command[1:])
        assert (options.listen, options.seed) == ("a:1", ["b:2"])
        assert (options.no_members, options.wait, options.exit_with_stdin) == (True, True, True)
        assert others == list(peer.options)

    def test_variants_share_a_build_and_differ_in_options(self) -> None:
        plain, raised = named("kinship"), named("kinship-raised")
        assert plain.build_command() == raised.build_command()
        added = [part for part in raised.command("a:1", []) if part not in plain.command("a:1", [])]
        assert added == ["--raise-stream-limit"]

    def test_only_peers_that_need_a_server_have_one(self, tmp_path: Path) -> None:
        command = named("zookeeper").server_command("a:1", tmp_path / "data", built=tmp_path)
        server = str(tmp_path / "zookeeper" / "server")
        assert command == [server, "--listen", "a:1", "--data", str(tmp_path / "data")]
        with pytest.raises(ValueError, match="memberlist has no server"):
            named("memberlist").server_command("a:1", tmp_path)

    def test_an_unknown_peer_raises_an_error_with_the_known_ones(self) -> None:
        with pytest.raises(
            ValueError, match="unknown peer 'akka'; expected one of rapid, rapid-embedded, memberlist"
        ):
            named("akka")


class TestBuilds:
    def test_only_memberlist_and_kinship_are_built_without_a_checkout(self, monkeypatch, tmp_path) -> None:
        monkeypatch.setattr(peers, "is_checkout", lambda: False)
        monkeypatch.setattr(peers, "PEER_SOURCES", tmp_path / "absent")
        monkeypatch.setattr(peers, "build_environment", lambda: {"PATH": str(tmp_path), "PYTHON": "absent"})
        (tmp_path / "dirname").symlink_to(_found("dirname"))
        with Progress(1) as progress:
            missing = build(OTHERS, progress)
        assert list(missing) == [peer.name for peer in OTHERS]
        assert "needs Go" in missing.pop("memberlist")
        assert all("venv" in missing.pop(name) for name in ("kinship", "kinship-raised"))
        assert all("needs a source checkout" in reason for reason in missing.values())

    @pytest.mark.parametrize(
        ("variable", "cache"), [("/xdg", "/xdg"), ("", "/me/.cache"), ("a", "/me/.cache")]
    )
    def test_an_installed_package_builds_into_the_users_cache(self, variable, cache, monkeypatch) -> None:
        monkeypatch.setattr(peers, "is_checkout", lambda: False)
        monkeypatch.setenv("HOME", "/me")
        monkeypatch.setenv("XDG_CACHE_HOME", variable)
        assert peers.find_build_directory().parent == Path(cache, "rapid", "bench")

    @pytest.mark.parametrize(
        ("name", "file", "pin"),
        [
            ("memberlist", "go.mod", r"^require github.com/hashicorp/memberlist v(\S+)$"),
            ("kinship", "requirements.txt", r"^kinship==(\S+)"),
            ("casty", "requirements.txt", r"^casty==(\S+)"),
            ("pekko", "pom.xml", r"<artifactId>pekko-cluster_\S+</artifactId>\s*<version>(\S+)</version>"),
        ],
    )
    def test_a_peers_version_is_the_one_that_is_built(self, name: str, file: str, pin: str) -> None:
        peer = named(name)
        found = re.search(pin, (find_sources(peer.folder) / file).read_text(), re.MULTILINE)
        assert found is not None
        assert found[1] == peer.version

    @pytest.mark.parametrize("peer", OTHERS, ids=lambda peer: peer.name)
    def test_a_missing_toolchain_is_reported_in_one_line(self, peer: Peer, tmp_path: Path) -> None:
        # all that the scripts use before they look for the toolchain
        for tool in ("dirname", "realpath"):
            (tmp_path / tool).symlink_to(_found(tool))
        into = tmp_path / "built"
        done = run_command(
            *peer.build_command(into),
            env={"PATH": str(tmp_path), "PYTHON": "python-that-is-not"},
            check=False,
        )
        assert done.returncode == TOOLCHAIN_MISSING
        assert done.stdout == ""
        assert done.stderr.count("\n") == 1
        assert done.stderr.startswith(f"{peer.folder}: ")
        assert "install" in done.stderr
        assert not into.exists()

    @pytest.mark.parametrize(
        ("status", "problem"),
        [(3, "x: no toolchain"), (1, "its build failed with status 1: x: no toolchain")],
    )
    def test_a_peer_that_cannot_be_built_is_reported(self, tmp_path: Path, status: int, problem: str) -> None:
        script = tmp_path / "build"
        script.write_text(f"#!/bin/sh\necho 'x: no toolchain' >&2\nexit {status}\n")
        script.chmod(0o755)
        with Progress(1) as progress:
            assert build([Peer("x", "1", str(tmp_path))], progress) == {"x": problem}


class TestEmbedded:
    """``rapid-embedded``: a plain program."""

    @pytest.mark.slow
    async def test_two_embedded_agents_behave_as_the_benchmark_expects(self) -> None:
        peer = named("rapid-embedded")
        first, second = free_addresses(2)
        options = ("--wait", "--exit-with-stdin", "--join-timeout", "60")
        async with Fleet() as fleet:
            agents = [
                await fleet.launch(peer.command(one, [first], *options), one) for one in (first, second)
            ]
            await fleet.until_each(lambda agent: agent.is_ready, agents, 30, "not ready")
            # it listens, so that binding is not timed, and nothing else happens before it is released
            socket.create_connection(("127.0.0.1", int(second.rpartition(":")[2]))).close()
            assert [agent.views for agent in agents] == [[], []]
            for agent in agents:
                agent.release()
            await fleet.until_each(lambda agent: agent.size == 2, agents, 30, "no view of 2")
            assert agents[0].views[-1]["members"] == sorted((first, second))
            agents[1].send(signal.SIGTERM)
            await fleet.until_each(lambda agent: agent.ended, [agents[1]], 30, "not ended")
            await fleet.until_each(lambda agent: agent.size == 1, [agents[0]], 30, "the other has not left")
            assert [name for _, name in removals(agents[0].views)] == [second]
            assert agents[1].status == 0
            assert agents[0].process.stdin is not None
            agents[0].may_end = True
            agents[0].process.stdin.close()
            await fleet.until_each(
                lambda agent: agent.ended, [agents[0]], 30, "it outlives its standard input"
            )
            assert agents[0].status == 1

    async def test_a_waiting_embedded_agent_ends_at_a_signal(self) -> None:
        peer = named("rapid-embedded")
        (address,) = free_addresses(1)
        async with Fleet() as fleet:
            agent = await fleet.launch(peer.command(address, [address], "--wait"), "a")
            await fleet.until_each(lambda agent: agent.is_ready, [agent], 30, "not ready")
            agent.send(signal.SIGTERM)
            await fleet.until_each(lambda agent: agent.ended, [agent], 30, "not ended")
            assert agent.status == 0

    @pytest.mark.linux
    @pytest.mark.parametrize("options", [["--wait"], []], ids=["waiting", "joined"])
    async def test_an_embedded_agent_ends_at_a_signal_that_interrupts_no_call(self, options) -> None:
        (address,) = free_addresses(1)
        async with Fleet() as fleet:
            agent = await fleet.launch(named("rapid-embedded").command(address, [address], *options), "a")
            await fleet.until_each(
                lambda one: one.is_ready if options else one.size, [agent], 30, "not ready"
            )
            threads = f"/proc/{agent.process.pid}/task"
            main = Path(threads, str(agent.process.pid))
            # until it sleeps in another call than the wait for the GIL
            await until(lambda: not re.search("^0$|futex", (main / "wchan").read_text()))
            # the effect is that of a signal which reaches the main thread just before its call
            others = set(map(int, os.listdir(threads))) - {agent.process.pid}
            os.kill(min(others), signal.SIGTERM)
            await fleet.until_each(lambda agent: agent.ended, [agent], 30, "not ended")
            assert agent.status == 0

    async def test_a_waiting_embedded_agent_ends_with_its_standard_input(self) -> None:
        (address,) = free_addresses(1)
        async with Fleet() as fleet:
            agent = await fleet.launch(named("rapid-embedded").command(address, [address], "--wait"), "a")
            agent.may_end = True
            agent.process.stdin.close()
            await fleet.until_each(lambda agent: agent.ended, [agent], 30, "not ended")
            assert (agent.status, agent.views) == (1, [])
            assert "standard input ended" in agent.last_words[-1]

    @pytest.mark.parametrize("peer", PEERS, ids=lambda peer: peer.name)
    def test_only_agents_of_rapid_are_given_a_deadline(self, peer: Peer) -> None:
        assert peer.takes_settings == peer.name.startswith("rapid")


@pytest.mark.slow
def test_a_build_compiles_the_dependencies_too(tmp_path: Path) -> None:
    uncompiled = {"PYTHONDONTWRITEBYTECODE": "1", "PYTHONPYCACHEPREFIX": str(tmp_path / "compiled")}
    command = named("rapid").build_command()
    run_command(*command, env=build_environment() | uncompiled, text=False)
    assert {"grpc", "protobuf"} <= {file.parent.name for file in tmp_path.rglob("*.pyc")}


def test_free_addresses_are_distinct() -> None:
    addresses = free_addresses(20)
    assert len(set(addresses)) == 20


def _found(tool: str) -> Path:
    for folder in os.environ["PATH"].split(os.pathsep):
        if (path := Path(folder) / tool).exists():
            return path
    raise AssertionError(f"there is no {tool} here")


def test_only_the_first_five_members_of_rapid_voters_vote() -> None:
    options = [named("rapid-voters").role_options(index) for index in range(7)]
    assert options == [[]] * 5 + [["--no-vote"]] * 2
    assert named("rapid-embedded").role_options(100) == []
