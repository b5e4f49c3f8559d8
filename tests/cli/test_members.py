"""``rapid members HOST:PORT`` over real connections. test_remote.py has the same command with an agent."""

import asyncio
import json
import secrets

import pytest

import rapid
from rapid.cli import main
from rapid.runtime import member_report
from tests.support.internals import transport_of
from tests.support.ports import free_port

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


def edit_answers(member, edit):
    service = transport_of(member).status
    describe = service.describe
    service.describe = lambda with_members: json.dumps(edit(json.loads(describe(with_members)))).encode()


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


async def test_a_member_of_an_earlier_release_gives_the_addresses_and_a_warning(ask):
    async with members(1, metadata={"role": "cache"}) as (a,):
        edit_answers(
            a,
            lambda report: (
                report.pop("leader") and report | {"members": [str(a.endpoint)], "release": "0.7.0"}
            ),
        )
        code, text, err = await ask(a.endpoint)
        assert (code, text.splitlines()[-1].split()) == (0, [str(a.endpoint), "self"])
        assert "0.7.0" in err
        assert "voter" not in text


async def test_metadata_that_does_not_fit_is_left_out_with_a_warning(ask, monkeypatch):
    async with members(3, metadata={"large": "x" * 1000}) as (a, _, _):
        describe = transport_of(a).status.describe
        monkeypatch.setattr(member_report, "ANSWER_LIMIT", limit := len(describe(True)) - 500)
        code, answer, err = await ask(a.endpoint, "--json")
        assert [bool(one["metadata"]) for one in answer["members"]] == [True, True, False]
        assert (code, "2 of 3" in err, len(describe(True)) <= limit) == (0, True, True)
        # earlier releases print each other key in the status
        assert "xxx" not in str(json.loads(describe(True)) | {"members": None})


@pytest.mark.parametrize(
    "row", ["{", "{}", '{"endpoint":"a:1","node_id":"","votes":true,"metadata":{"a":1}}']
)
async def test_a_malformed_member_is_an_error(ask, row):
    async with members(1) as (a,):
        edit_answers(a, lambda report: report | {"members": [row]})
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
