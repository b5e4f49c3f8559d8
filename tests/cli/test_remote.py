"""The commands that talk to a running agent: what they print, and their exit status."""

import argparse
import asyncio
import io
import json
import shutil
import socket
import threading
from collections.abc import Iterator
from dataclasses import replace

import pytest

from rapid import Endpoint, LeaveTimeout, QuorumError, QuorumLost
from rapid._tools.agent.admin_access import AdminAccess
from rapid._tools.agent.reports import now
from rapid.cli import COMMANDS, main, remote
from rapid.detection.alert import AlertReason
from rapid.errors import StateError
from rapid.integrations.admin_token import Tokens
from tests.support.processes import run_command
from tests.tools.agent.stub import CLUSTER, Stub, at, member

DETECTOR = "Windowed(window=10, failures=4)"
TALKING = ["members", "watch", "update", "leave", "why", "force-new-cluster"]
ARGUMENTS = {"why": ["10.0.0.1:7400"], "update": ["--vote"], "force-new-cluster": ["--yes"]}


@pytest.fixture(autouse=True)
def no_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("RAPID_ADMIN", raising=False)
    monkeypatch.delenv("RAPID_ADMIN_TOKEN", raising=False)


@pytest.fixture
def stub() -> Stub:
    stub = Stub()
    stub.change(member(number, metadata={"role": "cache"} if number == 1 else {}) for number in range(4))
    return stub


async def rapid(command: str, where: Endpoint | None, *arguments: str) -> int:
    admin = [] if where is None else ["--admin", str(where)]
    return await asyncio.to_thread(main, [command, *admin, *arguments])


async def test_members(stub: Stub, capsys: pytest.CaptureFixture[str]) -> None:
    async with stub.serving() as where:
        assert await rapid("members", where) == 0
        said = capsys.readouterr().out.splitlines()
        assert said[0] == f"cluster {CLUSTER}, view 1, 4 members"
        assert said[1].split() == ["MEMBER", "NODE", "ID", "ROLE", "METADATA"]
        assert [line.split()[0] for line in said[2:]] == [str(at(number)) for number in range(4)]
        assert [line.split()[-1] for line in said[2:]].count("role=cache") == 1
        assert f"{at(0)}  {member(0).node_id}  " in said[2]
        assert "self" in said[2]
        assert sum("leader" in line for line in said) == 1
        assert await rapid("members", where, "--json") == 0
        answer = json.loads(capsys.readouterr().out)
        assert (answer["size"], answer["endpoint"]) == (4, str(at(0)))
        assert answer["leader"] in {one["endpoint"] for one in answer["members"]}


async def test_members_show_who_votes_where_not_all_do(
    stub: Stub, capsys: pytest.CaptureFixture[str]
) -> None:
    stub.change(updated=[member(number, votes=False) for number in (0, 2, 3)])
    async with stub.serving() as where:
        assert await rapid("members", where) == 0
    summary, _, *lines = capsys.readouterr().out.splitlines()
    assert summary == f"cluster {CLUSTER}, view 2, 4 members, 1 voter"
    assert ["voter" in line for line in lines] == [False, True, False, False]


async def test_update(stub: Stub, capsys: pytest.CaptureFixture[str]) -> None:
    async with stub.serving() as where:
        assert await rapid("update", where, "--metadata", "role=db", "--metadata", "note=a b") == 0
        assert capsys.readouterr().out == f'{at(0)} in view 2: note="a b" role=db votes\n'
        assert await rapid("update", where, "--remove", "note", "--no-vote", "--json") == 0
        answer = json.loads(capsys.readouterr().out)
        [me] = [one for one in answer["members"] if one["endpoint"] == answer["endpoint"]]
        assert (me["metadata"], me["votes"]) == ({"role": "db"}, False)
        assert await rapid("update", where) == 2
        assert capsys.readouterr().err.startswith("rapid update: nothing to change: give --metadata")
        assert await rapid("update", where, "--metadata", "role") == 2
        assert "expected KEY=VALUE" in capsys.readouterr().err


HOSTILE = "\x1b]0;pwned\x07\x1b[2J\n127.0.0.1:1  0123456789abcdef0123456789abcdef  role=primary\u202e\x9b"


@pytest.mark.parametrize("command", ["members", "force-new-cluster"])
async def test_what_a_member_says_of_itself_is_one_line_that_no_terminal_obeys(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    stub = Stub()
    stub.change([member(0), member(1, metadata={"x": HOSTILE, "[red]y": "[bold]z"})])
    async with stub.serving() as where:
        assert await rapid(command, where, *ARGUMENTS.get(command, [])) == 0
        said = capsys.readouterr().out
        assert all(line.isprintable() for line in said.split("\n"))
        assert said.count("\n") == 4
        [line] = [line for line in said.splitlines() if line.startswith(str(at(1)))]
        assert line.endswith(
            r' [red]y=[bold]z x="\x1b]0;pwned\x07\x1b[2J\x0a127.0.0.1:1  0123456789abcdef0123456789abcdef'
            r'  role=primary\u202e\x9b"'
        )
        # and for programs it is what it is
        assert await rapid(command, where, *ARGUMENTS.get(command, []), "--json") == 0
        said = capsys.readouterr().out
        assert said.isascii()
        assert any(one["metadata"].get("x") == HOSTILE for one in json.loads(said)["members"])


async def test_an_error_of_whoever_answers_is_no_command_to_the_terminal(
    stub: Stub, capsys: pytest.CaptureFixture[str]
) -> None:
    stub.refusal = LeaveTimeout("a\nb\x1b[2J")
    async with stub.serving() as where:
        assert await rapid("leave", where) == 1
    assert capsys.readouterr().err == "rapid leave: a\\x0ab\\x1b[2J\n"


async def test_what_happens_is_one_line_each_that_no_terminal_obeys(
    stub: Stub, capsys: pytest.CaptureFixture[str]
) -> None:
    async with stub.serving() as where:
        watching = asyncio.create_task(rapid("watch", where))
        said = ""
        while "view 1" not in said:
            await asyncio.sleep(0.01)
            said += capsys.readouterr().out
        stub.events.append(now("made up", said=HOSTILE))
        stub.events.close()
        assert await watching == 3
    said += capsys.readouterr().out
    assert all(line.isprintable() for line in said.split("\n"))
    assert said.count("\n") == 3


async def test_why(stub: Stub, capsys: pytest.CaptureFixture[str]) -> None:
    assert stub.configuration is not None
    observers = stub.configuration.observers(at(2))
    stub.alert(at(2), range(8), reason=AlertReason.SILENT)
    stub.alert(at(2), [8], reason=AlertReason.REINFORCED)
    async with stub.serving() as where:
        assert await rapid("why", where, str(at(2))) == 0
        said = capsys.readouterr().out
        assert said.startswith(
            f"{at(2)} is a member since view 1 (node id {member(2).node_id})\nreported, but not"
        )
        detector = (
            "failure detector of this agent: Windowed(window=10, failures=4); other members may use another"
        )
        assert said.endswith(f"this agent has no record of its removal\n{detector}\n")
        stub.change(removed=[at(2)])
        stub.change(left=[at(3)])
        assert await rapid("why", where, str(at(2))) == 0
        first, second, header, *rest, last = capsys.readouterr().out.splitlines()
        assert first.startswith(f"{at(2)} was removed as failed in view 2 at ")
        assert header.split() == ["TIME", "OBSERVER", "REPORT", "RINGS"]
        assert second.startswith("  reported on 9 of 10 rings; ")
        assert [line.split()[1:] for line in rest] == [
            *([str(observers[ring]), "down", "(silent)", str(ring)] for ring in range(8)),
            [str(observers[8]), "down", "(reinforced)", "8"],
        ]
        assert last == detector
        assert await rapid("why", where, str(at(3))) == 0
        said = capsys.readouterr().out
        assert " left in view 3 at " in said
        assert "received no reports about it" in said
        assert await rapid("why", where, "--json", str(at(2))) == 0
        answer = json.loads(capsys.readouterr().out)
        assert answer["removals"][0]["version"] == 2
        assert {report["reason"] for report in answer["removals"][0]["reports"]} == {"silent", "reinforced"}
        assert answer["failure_detector"] == DETECTOR
        assert await rapid("why", where, "10.9.9.9:1") == 1
        assert "rapid why: 10.9.9.9:1 is not a member" in capsys.readouterr().err
        assert await rapid("why", where, "here") == 2


@pytest.mark.parametrize("options", [(), ("--alerts",), ("--json", "--alerts")])
async def test_watch(stub: Stub, options: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    async with stub.serving() as where:
        watching = asyncio.create_task(rapid("watch", where, *options))
        said = ""
        while "version" not in said and "view 1" not in said:
            await asyncio.sleep(0.01)
            said += capsys.readouterr().out
        stub.alert(at(3), [2], reason=AlertReason.REFUSED)
        stub.change(removed=[at(3)])
        stub.events.close()
        assert await watching == 3
    captured = capsys.readouterr()
    said += captured.out
    assert f"the agent at {where} has ended" in captured.err
    if "--json" in options:
        events = [json.loads(line)["event"] for line in said.splitlines()]
        assert events == ["agent", "view", "alerts", "view"]
        return
    lines = [line.split("  ", 1)[1] for line in said.splitlines()]
    assert lines[-1] == f"view 2, 3 members: -{at(3)}"
    assert (f"alerts: {at(3)} down (refused) on 1 ring" in lines) == ("--alerts" in options)


async def test_leave(stub: Stub, capsys: pytest.CaptureFixture[str]) -> None:
    async with stub.serving() as where:
        assert await rapid("leave", where) == 0
        assert capsys.readouterr().out == f"{at(0)} has left the cluster, and its agent ends\n"
        assert await rapid("leave", where, "--json") == 0
        assert json.loads(capsys.readouterr().out) == {"left": True, "endpoint": str(at(0))}
        stub.refusal = LeaveTimeout("nobody agreed")
        assert await rapid("leave", where) == 1
        assert capsys.readouterr().err == "rapid leave: nobody agreed\n"


async def test_the_token(
    stub: Stub, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async with stub.serving(AdminAccess(loopback=True, token=Tokens(["key"]))) as where:
        assert await rapid("leave", where) == 1
        assert "set RAPID_ADMIN_TOKEN" in capsys.readouterr().err
        monkeypatch.setenv("RAPID_ADMIN_TOKEN", "key\r\n")
        assert await rapid("leave", where) == 0
        monkeypatch.setenv("RAPID_ADMIN_TOKEN", "k\ney")
        assert await rapid("leave", where) == 2
        assert "RAPID_ADMIN_TOKEN: expected a secret of printable" in capsys.readouterr().err
    assert stub.commands == ["leave"]


async def test_a_name_that_cannot_be_resolved_is_no_agent(capsys: pytest.CaptureFixture[str]) -> None:
    assert await rapid("members", Endpoint("a..b", 7480)) == 3
    assert "no agent answers at a..b:7480: " in capsys.readouterr().err


async def test_release_seat(stub: Stub, capsys: pytest.CaptureFixture[str]) -> None:
    async with stub.serving() as where:
        assert await rapid("release-seat", where, "10.0.0.9:7400") == 0
        assert capsys.readouterr().out == "10.0.0.9:7400 no longer counts for the quorum\n"
        assert await rapid("release-seat", where, "no address") != 0
        assert "no address" in capsys.readouterr().err
        stub.refusal = StateError("10.0.0.9:7400 has no seat")
        assert await rapid("release-seat", where, "10.0.0.9:7400") == 1
        assert capsys.readouterr().err == "rapid release-seat: 10.0.0.9:7400 has no seat\n"
    assert stub.commands == ["release 10.0.0.9:7400"]


async def test_force_new_cluster(
    stub: Stub, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async with stub.serving() as where:
        assert await rapid("force-new-cluster", where, "--yes") == 0
        assert capsys.readouterr().out.startswith(f"cluster {CLUSTER}, view 1, 4 members\n")
        monkeypatch.setattr("sys.stdin", io.StringIO("yes\n"))
        assert await rapid("force-new-cluster", where) == 2
        assert capsys.readouterr().err.endswith("aborted: pass --yes to confirm\n")
        stub.refusal = QuorumError("a quorum answers")
        assert await rapid("force-new-cluster", where, "--yes") == 1
        assert capsys.readouterr().err == "rapid force-new-cluster: a quorum answers\n"
    assert stub.commands == ["force"]


@pytest.mark.parametrize(("word", "status"), [("yes", 0), ("no", 2), ("", 2)])
async def test_a_person_is_asked(
    stub: Stub, word: str, status: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    terminal = io.StringIO(f"{word}\n")
    monkeypatch.setattr(terminal, "isatty", lambda: True)
    monkeypatch.setattr("sys.stdin", terminal)
    async with stub.serving() as where:
        assert await rapid("force-new-cluster", where) == status
    assert "there will be two clusters" in capsys.readouterr().err
    assert stub.commands == ["force"] * (status == 0)


async def test_the_variable_that_names_the_agent(
    stub: Stub, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async with stub.serving() as where:
        monkeypatch.setenv("RAPID_ADMIN", str(where.port))
        assert await rapid("members", None) == 0
        monkeypatch.setenv("RAPID_ADMIN", "127.0.0.1:1")
        assert await rapid("members", where) == 0


@pytest.mark.parametrize("command", TALKING)
def test_the_agent_of_this_machine_is_the_default(
    command: str, deaf: Endpoint, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    rest = ARGUMENTS.get(command, [])
    monkeypatch.setattr(remote, "ADMIN", str(deaf))
    assert main([command, *rest]) == 3
    assert f"no agent answers at {deaf}" in capsys.readouterr().err
    assert main([command, "--admin", "here", *rest]) == 2
    assert f"rapid {command}: --admin: invalid address 'here'" in capsys.readouterr().err


@pytest.fixture
def deaf() -> Iterator[Endpoint]:
    """An address that refuses."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        yield Endpoint(*taken.getsockname())


@pytest.mark.parametrize("command", TALKING)
def test_nobody_answers(command: str, deaf: Endpoint, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([command, "--admin", str(deaf), *ARGUMENTS.get(command, [])]) == 3
    problem = f"rapid {command}: no agent answers at {deaf}: Connection refused; "
    error = capsys.readouterr().err
    assert error.startswith(problem)
    assert "'rapid members HOST:PORT'" in error
    assert "'rapid agent" not in error, "a new member would take keys, and could lead"


@pytest.mark.parametrize(
    "answer", [b"SSH-2.0-x\r\n", b"HTTP/1.0 200 OK\r\n\r\nhello", b"HTTP/1.0 200 OK\r\n\r\n[]"]
)
def test_somebody_else_answers(answer: bytes, capsys: pytest.CaptureFixture[str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            with server.accept()[0] as one:
                one.recv(65536)
                one.sendall(answer)

        thread = threading.Thread(target=serve)
        thread.start()
        where = Endpoint(*server.getsockname())
        assert main(["members", "--admin", str(where)]) == 3
        thread.join()
    assert f"{where} is not the admin" in capsys.readouterr().err


@pytest.mark.skipif(shutil.which("bash") is None, reason="there is no bash here")
def test_the_shell_completes(capsys: pytest.CaptureFixture[str]) -> None:
    pytest.importorskip("shtab", reason="the package shtab, which makes the script, is not installed")
    assert main(["completion", "bash"]) == 0
    script = capsys.readouterr().out
    asked = "compopt() { :; }; COMP_WORDS=(rapid '{words}'); COMP_CWORD=1; _shtab_rapid; echo ${COMPREPLY[@]}"
    for begun, expected in (("w", {"watch", "why"}), ("force", {"force-new-cluster"}), ("", set(COMMANDS))):
        done = run_command("bash", "-c", script + asked.replace("{words}", begun))
        assert set(done.stdout.split()) - {"-h", "--help", "--version"} == expected


def test_all_choices_are_sequences_as_the_oldest_shtab_needs_for_zsh(monkeypatch: pytest.MonkeyPatch) -> None:
    def list_choices(parser):
        for action in parser._actions:
            if isinstance(action, argparse._SubParsersAction):
                for command in action.choices.values():
                    yield from list_choices(command)
            elif action.choices is not None:
                yield action.choices

    found = []
    monkeypatch.setattr("rapid.cli.completion.run", lambda args: found.extend(list_choices(args.parser)) or 0)
    assert main(["completion", "zsh"]) == 0
    assert any("wan" in choices for choices in found)
    assert [choices for choices in found if not isinstance(choices, list | tuple)] == []


async def test_members_names_the_voters_that_the_quorum_needs(
    stub: Stub, capsys: pytest.CaptureFixture[str]
) -> None:
    stub.record.changed(QuorumLost(1))
    stub.status = replace(stub.status, reason=f"the quorum needs {at(1)}", missing_voters=(at(1),))
    async with stub.serving() as where:
        assert await rapid("members", where) == 0
        assert capsys.readouterr().out.endswith(f"warning: quorum lost: the quorum needs {at(1)}\n")
        assert await rapid("members", where, "--json") == 0
    answer = json.loads(capsys.readouterr().out)
    assert (answer["state"], answer["missing_voters"], answer["outranked_by"]) == (
        "quorum_lost",
        [str(at(1))],
        None,
    )
