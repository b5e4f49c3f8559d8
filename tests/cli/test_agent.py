"""``rapid`` and ``rapid agent``: arguments, and what is printed of a change."""

import argparse
import dataclasses
import json
import os
from collections.abc import Callable

import pytest

import rapid
from rapid import (
    Change,
    Endpoint,
    Evicted,
    Member,
    NodeId,
    OtherClusterFound,
    QuorumLost,
    QuorumRestored,
    RejoinDelayed,
    RejoinFailed,
    Removal,
    View,
    ViewChange,
    ViewGap,
)
from rapid._base.log import log
from rapid._tools.agent.agent_config import AgentConfig
from rapid._tools.agent.log_lines import printed_log
from rapid._tools.agent.reports import Report, as_alert, as_report, as_text, is_news, now
from rapid.cli import COMMANDS, main
from rapid.cli.agent import configure, given
from rapid.cli.run import configure as configure_run
from rapid.detection.alert import Alert, Status
from rapid.testing import virtual
from tests.support.processes import run_python

A, B, C = (Endpoint("10.0.0.1", port) for port in (7400, 7401, 7402))
ID = NodeId(bytes(16))
NO_ENDPOINT = "expected HOST:PORT, such as 10.0.0.5:7400"
NO_PAIR = "expected KEY=VALUE, such as role=cache"
NAME = {"cluster_id": "c0", "version": 3, "size": 2, "digest": "d1"}
VIEW = View("c0", 3, "d1", (Member(A, ID), Member(B, ID)))


def test_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--version"]) == 0
    assert capsys.readouterr().out.startswith("rapid ")


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_explains_itself(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as end:
        main([command, "--help"])
    assert end.value.code == 0
    assert capsys.readouterr().out.startswith(f"usage: rapid {command}")


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ([], "no command given"),
        (["dance"], "invalid choice: 'dance'"),
        (["agent", "--listen", "127.0.0.1:0", "--settings", "moon"], "invalid choice: 'moon'"),
        (
            ["agent", "--listen", "127.0.0.1:0", "--seed", "127.0.0.1:1", "--seed-file", "x"],
            "argument --seed-file: not allowed with argument --seed",
        ),
    ],
)
def test_arguments_that_make_no_sense(
    arguments: list[str], error: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as end:
        main(arguments)
    assert end.value.code == 2
    assert error in capsys.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ([], "listen: missing"),
        (["--listen", "nonsense"], f"listen: invalid address 'nonsense': {NO_ENDPOINT}"),
        (["--listen", "127.0.0.1:70000"], "listen: invalid port 70000"),
        (["--listen", "127.0.0.1:0", "--seed", "here"], f"seeds: invalid address 'here': {NO_ENDPOINT}"),
        (
            ["--listen", "127.0.0.1:0", "--seed-dns", "here"],
            f"seed_dns: invalid address 'here': {NO_ENDPOINT}",
        ),
        (
            ["--listen", "127.0.0.1:0", "--seed-dns", "here:0"],
            "seed_dns: invalid seed here:0",
        ),
        (["--listen", "127.0.0.1:0", "--seed-srv", "a..b"], "seeds: 'a..b'"),
        (["--listen", "127.0.0.1:0", "--advertise", ":1"], f"advertise: invalid address ':1': {NO_ENDPOINT}"),
        (["--listen", "127.0.0.1:0", "--metadata", "role"], f"metadata: 'role': {NO_PAIR}"),
        (["--listen", "127.0.0.1:0", "--metadata", "=x"], f"metadata: '=x': {NO_PAIR}"),
        (["--listen", "127.0.0.1:0", "--metadata", "a=1", "--metadata", "a=2"], "metadata: 'a' is "),
        (["--listen", "127.0.0.1:0", "--join-timeout", "-1"], "join_timeout: must be"),
        (
            ["--listen", "127.0.0.1:0", "--set", "speed=9"],
            "speed: unknown setting",
        ),
        (
            ["--listen", "127.0.0.1:0", "--set", "detector_window=ten"],
            "detector_window: 'ten': expected a whole",
        ),
        (
            ["--listen", "127.0.0.1:0", "--set", "detector_window"],
            "detector_window: '': expected a whole",
        ),
        (
            ["--listen", "127.0.0.1:0", "--set", "detector_failures=11"],
            "detector_failures: must be between",
        ),
    ],
)
def test_bad_values_are_named_in_one_line(
    arguments: list[str], error: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["agent", *arguments]) == 2
    said = capsys.readouterr().err
    assert said.startswith(f"rapid agent: {error}")
    assert said.count("\n") == 1


@pytest.mark.parametrize("declare", [configure, configure_run])
def test_every_field_is_an_argument(declare: Callable[[argparse.ArgumentParser], None]) -> None:
    declare(parser := argparse.ArgumentParser())
    kept_from_the_list_of_processes = {"admin_token", "secret"}
    fields = {field.name for field in dataclasses.fields(AgentConfig)}
    assert fields - {action.dest for action in parser._actions} == kept_from_the_list_of_processes


@pytest.mark.parametrize(
    ("arguments", "fields"),
    [
        ([], {}),
        (["--tls-verify-address"], {"tls_verify_address": True}),
        (["--no-tls-verify-address"], {"tls_verify_address": False}),
        (["--no-tls-mutual"], {"tls_mutual": False}),
        (["--tls-server-name", "a.example"], {"tls_server_name": "a.example"}),
    ],
)
def test_the_options_of_tls(arguments: list[str], fields: dict[str, object]) -> None:
    parser = argparse.ArgumentParser()
    configure(parser)
    assert given(parser.parse_args(arguments)) == fields


def test_the_log_for_people_has_one_printable_line_for_each_event(capsys: pytest.CaptureFixture[str]) -> None:
    with printed_log():
        log.warning("told\x1b[2J", reason="a\nb\u202e", other=["c\x9b"])
        try:
            raise ValueError("of a peer")
        except ValueError:
            log.exception("failed")
    log.warning("after the command, which has left no configuration behind")
    said, *traceback = capsys.readouterr().err.splitlines()
    assert said.isprintable()
    assert r"told\x1b[2J" in said
    assert r"reason=a\x0ab\u202e" in said
    assert traceback[-1] == "ValueError: of a peer"


@pytest.mark.slow
@pytest.mark.linux
def test_a_policy_that_somebody_chose_stays() -> None:
    # on a loaded machine this policy gets hardly any CPU time: too little for imports or an orderly exit
    script = (
        "import os; from rapid.cli import agent; os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0)); "
        "agent._use_batch_scheduling(); print(os.sched_getscheduler(0), flush=True); os._exit(0)"
    )
    said = run_python("-c", script).stdout
    assert int(said) == os.SCHED_IDLE


@pytest.mark.parametrize(
    ("change", "report"),
    [
        (
            ViewChange(VIEW, (Member(B, ID),), (Removal(A, ID), Removal(C, ID, left=True))),
            {
                "event": "view",
                "cluster_id": "c0",
                "version": 3,
                "size": 2,
                "digest": "d1",
                "joined": ["10.0.0.1:7401"],
                "removed": ["10.0.0.1:7400", "10.0.0.1:7402"],
                "left": ["10.0.0.1:7402"],
                "updated": [],
                "view": NAME,
            },
        ),
        (
            ViewGap(VIEW, 4),
            {
                "event": "view",
                "cluster_id": "c0",
                "version": 3,
                "size": 2,
                "digest": "d1",
                "joined": ["10.0.0.1:7400", "10.0.0.1:7401"],
                "removed": [],
                "left": [],
                "updated": [],
                "view": NAME,
                "skipped": 4,
            },
        ),
        (
            Evicted("c0", 9, rejoining=True),
            {"event": "evicted", "cluster_id": "c0", "version": 9, "rejoining": True},
        ),
        (
            OtherClusterFound(Endpoint("b", 2), "c1", 7, merging=False),
            {"event": "other cluster", "endpoint": "b:2", "cluster_id": "c1", "size": 7, "merging": False},
        ),
        (QuorumLost(3), {"event": "quorum lost", "version": 3}),
        (QuorumRestored(3), {"event": "quorum restored", "version": 3}),
        (
            RejoinDelayed(30.04, "nobody answers"),
            {"event": "rejoin delayed", "waited": 30.0, "reason": "nobody answers"},
        ),
        (RejoinFailed("nobody answers"), {"event": "rejoin failed", "reason": "nobody answers"}),
    ],
)
def test_every_change_has_a_report(change: Change, report: Report) -> None:
    printed = as_report(change)
    assert printed.pop("t") > 1_600_000_000
    assert json.loads(json.dumps(printed)) == report


def test_skipped_views_are_told_as_what_they_made_of_the_last_one() -> None:
    before = View("c0", 1, "d0", (Member(A, ID), Member(B, NodeId(bytes(15) + b"\1")), Member(C, ID)))
    report = as_report(ViewGap(VIEW, 1), before)
    # B is another process now
    assert (report["joined"], report["removed"]) == ([str(B)], [str(B), str(C)])
    line = as_text(report).split("  ", 1)[1]
    assert line == f"view 3 (1 skipped before it), 2 members: +{B} -{B} -{C}"


def test_updated_members_are_reported_as_such_and_not_as_new_ones() -> None:
    before = View("c0", 2, "d0", (Member(A, ID, {"role": "db"}), Member(B, ID, votes=False)))
    for change in (ViewChange(VIEW, (), (), VIEW.members), ViewGap(VIEW, 0)):
        report = as_report(change, before)
        assert (report["joined"], report["removed"], report["updated"]) == ([], [], [str(A), str(B)])
        line = as_text(report).split("  ", 1)[1]
        assert line == f"view 3, 2 members: {A} (updated) {B} (updated)"


def test_a_voter_that_reports_a_member_does_so_on_no_ring() -> None:
    alert = as_alert(0.0, Alert(A, Member(B, ID), Status.UNREACHABLE, 0b100))
    assert (alert["observer"], alert["rings"]) == (str(A), [])
    assert as_text(now("alerts", alerts=[alert])).endswith(f"  alerts: {B} unreachable")


def test_the_line_for_people() -> None:
    report = as_report(ViewChange(VIEW, (Member(B, ID),), (Removal(A, ID), Removal(C, ID, left=True))))
    line = as_text(report).split("  ", 1)[1]
    assert line == "view 3, 2 members: +10.0.0.1:7401 -10.0.0.1:7400 -10.0.0.1:7402 (left)"
    assert as_text(as_report(QuorumLost(3))).endswith("  quorum lost: version 3")
    assert as_text({"t": 0.0, "event": "leaving"}).endswith("  leaving")
    assert as_text({"t": 0.0, "event": "x", "said": "a\nb\x1b[2J"}).endswith(r"  x: said a\x0ab\x1b[2J")


@virtual
async def test_people_see_no_line_for_a_view_that_only_is_a_tick(network):
    async def job(tick, token):
        pass

    member = await network.add()
    reports = []
    member.subscribe(lambda change: reports.append(as_report(change)))
    async with rapid.schedule(member, job, name="job", every=2):
        await network.until(lambda: len(reports) > 4)
        other = await network.add()
        await member.wait_for(2)
        await network.until(lambda: reports[-1]["size"] == 2)
    shown = [report for report in reports if is_news(report)]
    assert len(shown) < len(reports) - 2
    assert not any(as_text(report).endswith(": ") for report in shown)
    assert [at for report in shown for at in report["joined"]] == [str(member.endpoint), str(other.endpoint)]
