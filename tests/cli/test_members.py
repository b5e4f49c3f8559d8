"""``rapid members HOST:PORT`` over real connections. test_remote.py has the same command with an agent."""

import asyncio
import json
import secrets

import pytest

import rapid
from rapid._member.runtime import member_listing
from rapid._member.transport import status_service
from rapid.cli import main
from rapid.overlay.member import METADATA_LIMIT, Endpoint, Member, NodeId
from rapid.proto.values import MEMBERS_LIMIT
from tests.member.transport.authority import CertificateAuthority
from tests.support.internals import transport_of
from tests.support.ports import free_port
from tests.support.waiting import until

from .test_status import ANY, LOCAL, members


@pytest.fixture
def ask(capsys, monkeypatch):
    """Run the command, and return its exit status, its output and its standard error."""
    monkeypatch.delenv("RAPID_SECRET", raising=False)

    async def run(*arguments):
        code = await asyncio.to_thread(main, ["members", *map(str, arguments)])
        out, err = capsys.readouterr()
        return code, json.loads(out) if "--json" in arguments and out else out, err

    return run


def replace_pages(member, make_pages, **changed):
    service = transport_of(member).status
    listing = service.list_members()
    report = json.dumps(json.loads(listing.report) | changed).encode()
    service.list_members = lambda: listing._replace(report=report, pages=iter(make_pages()))


async def test_any_member_lists_all_with_their_metadata(ask, tmp_path):
    (file := tmp_path / "secret").write_text(secret := secrets.token_hex(32))
    async with members(2, tls=rapid.TLS.from_secret(secret), metadata={"role": "cache"}) as (a, b):
        await b.update(metadata={"role": "web", "note": "é" * 700 + "\x1b[2J"}, votes=False)
        code, answer, err = await ask(f"127.0.0.1:{free_port()}", b.endpoint, "--json", "--secret-file", file)
        assert (code, err, answer["endpoint"]) == (0, "", str(b.endpoint))
        assert (answer["version"], answer["leader"]) == (b.view.version, str(b.view.leader().endpoint))
        assert answer["members"] == [
            {"endpoint": str(m.endpoint), "node_id": str(m.node_id), "votes": m.votes, "metadata": m.metadata}
            for m in b.view.members
        ]
        code, text, _ = await ask(b.endpoint, "--secret-file", file)
        [row] = [line for line in text.splitlines() if line.startswith(f"{a.endpoint} ")]
        assert ("role=cache" in row, "voter" in row, "\x1b" in text) == (True, True, False)
        assert (await ask(b.endpoint))[:2] == (3, "")


async def test_the_status_carries_only_addresses():
    async with members(1, metadata={"role": "cache"}) as (a,):
        report = json.loads(transport_of(a).status.describe(True))
        assert (report["members"], "leader" in report) == ([str(a.endpoint)], False)


@pytest.mark.parametrize(
    ("size", "value"),
    [
        (30, "\x01" * (METADATA_LIMIT - 1)),
        pytest.param(10_000, "x" * 1000, marks=pytest.mark.slow),
        pytest.param(MEMBERS_LIMIT, "x", marks=pytest.mark.slow),
    ],
    ids=["largest members", "most metadata", "most members"],
)
async def test_a_large_view_is_listed_whole(ask, monkeypatch, size, value):
    monkeypatch.setattr(status_service, "RATE", 100.0)
    monkeypatch.setattr(status_service, "SHARE", 1.0)
    many = [Member(Endpoint(f"m{n}", 1), NodeId(n.to_bytes(NodeId.SIZE)), {"k": value}) for n in range(size)]
    async with members(1) as (a,):
        replace_pages(a, lambda: member_listing.encode_pages(rapid.View("", 1, "", tuple(many))), size=size)
        code, answer, err = await ask(a.endpoint, "--json")
    assert (code, err) == (0, "")
    assert [one["endpoint"] for one in answer["members"]] == [str(one.endpoint) for one in many]
    assert all(one["metadata"] == {"k": value} for one in answer["members"])


async def test_a_view_change_between_pages_does_not_change_the_list(ask, monkeypatch):
    monkeypatch.setattr(member_listing, "PAGE", 1)
    async with members(3, metadata={"age": "old"}) as (a, b, c):
        service, version = transport_of(a).status, a.view.version
        monkeypatch.setattr(service, "_take_token", lambda _, reserve=0: not reserve or a.view.size == 2)
        asking = asyncio.create_task(ask(a.endpoint, "--json"))
        await until(lambda: a.stats.get("status_requests"))
        await b.update(metadata={"age": "new"})
        await c.close()
        code, answer, _ = await asking
    assert (code, answer["version"]) == (0, version)
    assert [one["metadata"] for one in answer["members"]] == [{"age": "old"}] * 3


ROW = {"endpoint": "a:1", "node_id": "", "votes": True, "metadata": {}}


@pytest.mark.parametrize("rows", [None, [], [{}], [ROW | {"metadata": {"a": 1}}], [ROW], [ROW] * 3])
async def test_a_malformed_or_incomplete_list_is_an_error(ask, rows):
    async with members(1) as (a,):
        replace_pages(a, lambda: [json.dumps({"leader": None, "members": rows}).encode()], size=2)
        assert (await ask(a.endpoint))[:2] == (3, "")


async def test_a_process_without_a_view_says_why(ask):
    joiner = rapid.Cluster(ANY, settings=LOCAL)
    await joiner.bind()
    try:
        code, _, err = await ask(joiner.endpoint)
    finally:
        await joiner.close()
    assert (code, "has not begun to join" in err) == (1, True)


@pytest.mark.parametrize("line", ["nonsense", "127.0.0.1:0", "127.0.0.1:1 --admin 1", "--secret-file absent"])
async def test_bad_arguments(ask, line):
    assert (await ask(*line.split()))[:2] == (2, "")


@pytest.mark.parametrize(
    ("options", "issuer", "host", "expected"),
    [
        ({}, "ours", "elsewhere.example", 0),
        ({}, "theirs", "127.0.0.1", 3),
        ({"verify_address": True}, "ours", "127.0.0.1", 0),
        ({"verify_address": True}, "ours", "elsewhere.example", 1),
    ],
)
async def test_only_a_certificate_that_could_join_gets_the_metadata(
    ask, tmp_path, options, issuer, host, expected
):
    issuers = {name: CertificateAuthority(tmp_path / name, name) for name in ("ours", "theirs")}
    files = issuers[issuer].issue("client", (host,))
    (both := tmp_path / "both.pem").write_bytes(b"".join(one.ca.read_bytes() for one in issuers.values()))
    flags = ("--tls-ca", both, "--tls-certificate", files["certificate"], "--tls-key", files["key"])
    async with members(1, tls=issuers["ours"].tls(**options), metadata={"role": "cache"}) as (a,):
        code, text, err = await ask(a.endpoint, *flags)
    assert (code, "role=cache" in text, "verify_address" in err) == (expected, expected == 0, expected == 1)
