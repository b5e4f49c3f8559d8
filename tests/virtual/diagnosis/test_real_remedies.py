"""The findings and remedies that need real connections: TLS, directories, and commands for a shell."""

import asyncio
import os
import re
import secrets
import socket
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from rapid import TLS, Cluster, Settings
from rapid._tools.agent.diagnosis.remedies import advise_command
from rapid.admin import Admin
from rapid.discovery import directory
from tests.cli import test_status
from tests.support.ports import free_port
from tests.support.processes import run_command
from tests.support.waiting import until
from tests.virtual.diagnosis.operator import printed_lines

ANY = "127.0.0.1:0"
status = test_status.status


async def start(stack, listen=ANY, **options):
    member = Cluster(listen, **{"settings": Settings.local(), **options})
    stack.push_async_callback(member.close)
    await member.start()
    return member


async def read_findings(status, *arguments):
    return {one["code"]: one for one in (await status(*arguments, "--json"))[1]["findings"]}


@pytest.mark.slow
@pytest.mark.parametrize("code", ["seat", "quorum_lost"])
async def test_a_command_can_be_pasted(status, monkeypatch, tmp_path, code):
    monkeypatch.setattr("rapid._tools.agent.diagnosis.facts.RESTART", 0)
    monkeypatch.setenv("RAPID_ADMIN_TOKEN", "key")
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    async with AsyncExitStack() as stack:
        a = await start(stack, state=tmp_path / "a")
        b, c = [await start(stack, seeds=[a.endpoint], state=tmp_path / name) for name in "bc"]
        stack.enter_context(Admin(c, token="key").serve(ANY))
        await a.close()
        await until(lambda: c.status.seats)
        if code == "quorum_lost":
            await b.close()
            await until(lambda: c.status.missing_voters)
        remedy = (await read_findings(status, c.endpoint, "--patience", 0.1))[code]["remedy"]
        command, where = re.search(r"run '(.*?)' on .*? of (\S+),", remedy).groups()
        assert where == str(c.endpoint)
        # on a terminal the command asks instead
        await asyncio.to_thread(run_command, "sh", "-c", command + " --yes" * (code == "quorum_lost"))
        exit_status, report = await status(c.endpoint, "--json")
        assert (exit_status, code in [one["code"] for one in report["findings"]]) == (0, False)


def test_a_peer_puts_no_shell_syntax_into_a_command():
    def advise(url, seat="a:1"):
        return advise_command([{"endpoint": "a:2", "admin": url}], "release-seat", seat)

    assert [advise("http://a:1/;x"), advise("http://$(x):1/"), advise("http://a:1/", "a:1;x")] == [None] * 3
    assert '"[::1]:1" --admin "http://[::1]:7480/"' in advise("http://[::1]:7480/", "[::1]:1")


@pytest.mark.slow
@pytest.mark.parametrize("odd", ["another secret", "no TLS", "a skipped step"])
async def test_both_sides_print_that_their_tls_differs(status, monkeypatch, odd):
    old, new = secrets.token_hex(32), secrets.token_hex(32)
    listed = {"another secret": [new], "no TLS": [], "a skipped step": [new, old]}[odd]
    tls, seeds = TLS.from_secret(old), [f"127.0.0.1:{free_port()}" for _ in range(2)]
    other = TLS.from_secret(*listed) if listed else False
    monkeypatch.setenv("RAPID_SECRET", f"{old} {new}")
    async with AsyncExitStack() as stack:
        lines = stack.enter_context(printed_lines())
        b = await start(stack, seeds[1], seeds=seeds[::-1], tls=tls, bootstrap_expect=1)
        a = await start(stack, seeds[0], seeds=seeds, tls=other, bootstrap_expect=1)
        await until(lambda: a.status.tls_warnings and b.status.tls_warnings)

        def list_peers():
            return [
                fields["peer"] for event, fields in lines if event == "the secret or TLS of a peer differs"
            ]

        await until(lambda: len(list_peers()) >= 2)  # the log has a thread of its own
        assert sorted(list_peers()) == sorted(seeds)
        found = await read_findings(status, b.endpoint)
        assert seeds[0] in found["tls_mismatch" if odd == "a skipped step" else "no_answer"]["suspects"]
        await a.leave()
        await start(stack, seeds[0], seeds=seeds, tls=tls)
        await until(lambda: b.view.size == 2 and not b.status.tls_warnings)
        assert (await status(b.endpoint))[0] == 0


@pytest.mark.slow
async def test_a_secret_is_rotated_beside_tcp_probes(status, monkeypatch, tmp_path):
    old, new = secrets.token_hex(32), secrets.token_hex(32)

    def write(name, text):
        (tmp_path / "next").write_text(text)
        return (tmp_path / "next").replace(tmp_path / name)

    monkeypatch.setenv("RAPID_SECRET", f"{old} {new}")
    async with AsyncExitStack() as stack:
        lines, lan = stack.enter_context(printed_lines()), Settings.lan()
        a = await start(stack, tls=TLS.from_secret_file(write("a", old)), settings=lan)
        await start(stack, tls=TLS.from_secret_file(write("b", old)), settings=lan, seeds=[a.endpoint])
        for _ in range(30):
            socket.create_connection((a.endpoint.host, a.endpoint.port)).close()
        write("a", new[:9])
        found = await read_findings(status, a.endpoint, "--patience", 0.1)
        assert found["certificates_rejected"]["suspects"] == [str(a.endpoint)]
        assert (len(a.status.tls_warnings), old in str(found)) == (1, False)
        for step in (f"{old} {new}", f"{new} {old}", new):
            for name in "ab":
                write(name, step)
                found = await read_findings(status, a.endpoint)
                assert not found
            monkeypatch.setenv("RAPID_SECRET", f"{new} {old}")
        assert (found, a.status.tls_warnings) == ({}, ())
        printed = {event for event, _ in lines if re.search("secret|certificate", event)}
        assert printed == {"certificates rejected"}


async def test_services_share_a_directory(status, tmp_path):
    async with AsyncExitStack() as stack:
        shop, _ = [
            await start(stack, seeds=directory(tmp_path), cluster_name=name) for name in ("shop", "blog")
        ]
        code, report = await status("--seed-directory", tmp_path, "--json")
        assert (code, report["findings"], len(report["members"])) == (0, [], 2)
        _, report = await status("--seed-directory", tmp_path, "--cluster-name", "shop", "--json")
        assert [row["address"] for row in report["members"]] == [str(shop.endpoint)]
        assert (await status("--seed-directory", tmp_path, "--cluster-name", "shpo"))[0] == 3
        apart = await start(stack, cluster_name="shop")
        found = await read_findings(status, apart.endpoint, "--seed-directory", tmp_path, "--patience", 0.1)
        assert list(found) == ["several_clusters"]
