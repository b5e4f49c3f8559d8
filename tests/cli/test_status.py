"""``rapid status`` over real connections. tests/tools/agent/test_diagnosis.py has what it finds."""

import asyncio
import json
import secrets
import time
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

import rapid
from rapid import Cluster, Settings
from rapid._base.grpc_import import grpc
from rapid._member.runtime import member_report
from rapid._member.transport.status_service import BURST, RATE, STATUS_METHOD
from rapid.cli import main
from rapid.discovery import directory
from tests.support.internals import transport_of
from tests.support.ports import free_port
from tests.support.waiting import until

ANY = "127.0.0.1:0"
LOCAL = Settings.local()
ON_LOAD = ("busy_interpreter", "suspension", "network_degraded")
"""The codes of the notes that are true of a busy machine, in any test. They have tests of their own."""


@pytest.fixture
def status(capsys, monkeypatch):
    """Run the command, and return its exit status and its output, which is parsed with ``--json``."""
    monkeypatch.delenv("RAPID_SECRET", raising=False)

    async def run(*arguments):
        capsys.readouterr()
        code = await asyncio.to_thread(main, ["status", "--timeout", "30", *map(str, arguments)])
        out, err = capsys.readouterr()
        if "--json" not in arguments:
            return code, out + err
        report = json.loads(out)
        findings = [one for one in report["findings"] if one["problem"] or one["code"] not in ON_LOAD]
        return code, report | {"findings": findings}

    return run


@asynccontextmanager
async def members(count, settings=LOCAL, **options):
    async with AsyncExitStack() as stack:
        first = Cluster(ANY, settings=settings, **options)
        await first.bind()
        others = [
            Cluster(ANY, seeds=[first.endpoint], settings=settings, **options) for _ in range(count - 1)
        ]
        for member in (first, *others):
            stack.push_async_callback(member.close)
        await first.start()
        await asyncio.gather(*(member.start() for member in others))
        await asyncio.gather(*(member.wait_for(count) for member in (first, *others)))
        yield first, *others


async def test_without_an_address_the_commands_ask_the_seeds(status, monkeypatch, capsys):
    async def list_members(*arguments):
        return await asyncio.to_thread(main, ["members", *arguments]), capsys.readouterr().out

    nobody = f"127.0.0.1:{free_port()}"
    async with members(2) as (a, b), members(1) as (other,):
        monkeypatch.setenv("RAPID_SEEDS", f"{a.endpoint}, {b.endpoint}")
        for arguments, size in (((), 2), ((other.endpoint,), 1)):
            code, report = await status(*arguments, "--json")
            assert (code, len(report["members"])) == (0, size)
            code, printed = await list_members(*map(str, arguments), "--json")
            assert (code, json.loads(printed)["size"]) == (0, size)
        assert await list_members("--admin", nobody) == (3, "")
        monkeypatch.setenv("RAPID_ADMIN", nobody)
        assert await list_members() == (3, "")
    monkeypatch.delenv("RAPID_ADMIN")
    monkeypatch.setenv("RAPID_SEEDS", "no port")
    assert ((await status())[0], (await list_members())[0]) == (2, 2)


async def test_members_under_a_secret_answer_only_who_has_it(status, monkeypatch, tmp_path):
    secret = secrets.token_hex(32)
    (tmp_path / "secret").write_text(secret)
    async with members(3, tls=rapid.TLS.from_secret(secret), metadata={"password": "hunter2"}) as (a, b, c):
        code, report = await status(
            f"localhost:{b.endpoint.port}", "--secret-file", tmp_path / "secret", "--json"
        )
        assert (code, report["healthy"], report["findings"]) == (0, True, [])
        assert sorted(row["address"] for row in report["members"]) == sorted(
            str(m.endpoint) for m in (a, b, c)
        )
        assert {row["status"]["release"] for row in report["members"]} == {rapid.__version__}
        assert not [word for word in (secret, "hunter2") if word in json.dumps(report)]

        code, said = await status(a.endpoint)
        assert (code, "needs a secret" in said) == (3, True)
        monkeypatch.setenv("RAPID_SECRET", secrets.token_hex(32))
        code, said = await status(a.endpoint)
        assert (code, "the secrets differ" in said) == (3, True)


@pytest.mark.parametrize("has_secret", [True, False])
async def test_a_seed_with_another_secret_is_found_and_blamed(status, monkeypatch, has_secret):
    secret = secrets.token_hex(32)
    monkeypatch.setenv("RAPID_SECRET", secret)
    odd_tls = rapid.TLS.from_secret(secrets.token_hex(32)) if has_secret else False
    tls = rapid.TLS.from_secret(secret)
    async with members(1, tls=odd_tls) as (odd,), members(1, tls=tls) as (a,):
        seeds = [a.endpoint, odd.endpoint, f"127.0.0.1:{free_port()}"]  # a stopped seed is no problem
        async with Cluster(ANY, seeds=seeds, settings=LOCAL, tls=tls):
            code, report = await status(a.endpoint, "--json")
        [finding] = report["findings"]
        assert (code, finding["code"]) == (1, "no_answer")
        assert finding["text"].startswith(f"No status from {odd.endpoint}: ")
        assert "Other members accept" in finding["remedy"]
        assert "the members' secret" in (await status(odd.endpoint))[1]


@pytest.mark.slow
async def test_each_step_of_a_rotation_can_be_checked_as_the_manual_says(status, monkeypatch, tmp_path):
    old, new = secrets.token_hex(32), secrets.token_hex(32)

    def write(name, *listed):
        (tmp_path / "next").write_text("\n".join(listed))
        return (tmp_path / "next").replace(tmp_path / name)

    async def refusing(*listed):
        monkeypatch.setenv("RAPID_SECRET", ",".join(listed))
        rows = (await status(a.endpoint, b.endpoint, "--json"))[1]["members"]
        return {row["address"] for row in rows if row["failure"] == "tls"}

    one, two = (rapid.TLS.from_secret_file(write(name, old)) for name in "ab")
    async with (
        Cluster(ANY, settings=LOCAL, tls=one) as a,
        Cluster(ANY, seeds=[a.endpoint], settings=LOCAL, tls=two) as b,
    ):
        for step, check in (((old, new), (new, old)), ((new, old), (new,))):
            write("a", *step)
            assert await refusing(*check) == {str(b.endpoint)}
            write("b", *step)
            assert await refusing(*check) == set()
        write("a", new)
        assert await refusing(old, new) == {str(a.endpoint)}


@pytest.mark.slow
async def test_a_member_answers_before_it_joins_and_while_its_loop_is_blocked(capsys):
    cluster = Cluster(ANY, settings=LOCAL)
    try:
        address = str(await cluster.bind())
        asking = asyncio.get_running_loop().run_in_executor(None, main, ["status", address])
        deadline, said = time.monotonic() + 30, ""
        while "PROBLEM" not in said and time.monotonic() < deadline:
            time.sleep(0.05)  # noqa: ASYNC251 - the fault
            said += capsys.readouterr().out
        assert (await asking, "has not begun to join" in said) == (1, True)
    finally:
        await cluster.close()


@pytest.mark.parametrize(
    "spoil",
    [
        lambda _: b"\xff",
        lambda _: b"[" * 100_000,
        lambda report: json.dumps(report | {"version": None}).encode(),
        lambda report: json.dumps(report | {"work": [{"name": 1}]}).encode(),
        lambda report: json.dumps(report | {"uptime": float("nan")}).encode(),
    ],
)
async def test_a_malformed_answer_is_a_finding(status, spoil):
    async with members(1) as (a,):
        service = transport_of(a).status
        describe = service.describe
        service.describe = lambda with_members: spoil(json.loads(describe(with_members)))
        code, said = await status(a.endpoint)
        assert (code, "not the status" in said) == (3, True)


@pytest.mark.slow
async def test_a_report_is_bounded_and_names_stay_text(status, monkeypatch):
    async with (
        members(1, cluster_name="shop") as (a,),
        rapid.locks(a) as locks,
        AsyncExitStack() as held,
    ):
        for number in range(60):
            await held.enter_async_context(locks.hold(f"\x1b[31m{number}\n".ljust(255, "x")))
        await asyncio.sleep(0.1)  # ages are rounded to this
        code, said = await status(a.endpoint, "--stuck-after", "0.001")
        assert (code, "\x1b" in said, r"\nxxx" in said) == (0, False, True)
        [row] = (await status(a.endpoint, "--json"))[1]["members"]
        assert (len(row["status"]["locks_held"]), row["status"]["omitted"]) == (50, ["locks_held"])
        monkeypatch.setattr(member_report, "ANSWER_LIMIT", 8000)
        [row] = (await status(a.endpoint, "--json"))[1]["members"]
        assert 0 < len(row["status"]["locks_held"]) < 25
        assert len(json.dumps(row["status"])) <= 8000


async def test_malformed_and_flooding_requests_harm_no_member(status):
    async def flood(address, body):
        async with grpc.aio.insecure_channel(address, [("grpc.use_local_subchannel_pool", 1)]) as channel:
            while not a.stats["rejected:status"] > 40:
                call = channel.unary_unary(STATUS_METHOD)(body, metadata=[("rapid-members", "junk")])
                assert await call.code() in (grpc.StatusCode.OK, grpc.StatusCode.RESOURCE_EXHAUSTED)

    async with members(3, Settings.lan()) as (a, b, c):
        view, began = a.view, time.monotonic()
        await asyncio.gather(
            *(flood(str(a.endpoint), body) for body in (b"", b"\xff" * 99, bytes(500_000)) * 4)
        )
        assert a.stats["status_requests"] <= BURST + RATE * (time.monotonic() - began)
        assert (await status(a.endpoint))[0] == 0
        assert a.view == b.view == c.view == view


async def test_workers_on_random_ports_are_found_in_their_directory(status, tmp_path):
    code, said = await status("--seed-directory", tmp_path)
    assert (code, "no living member" in said) == (3, True)
    async with Cluster(ANY, seeds=directory(tmp_path), settings=LOCAL) as worker:
        code, said = await status("--seed-directory", tmp_path)
        assert (code, str(worker.endpoint) in said) == (0, True)


async def test_bad_arguments_and_a_closed_port(status):
    for address in ("nowhere", "127.0.0.1:0", ""):
        assert (await status(address))[0] == 2
    assert (await status())[0] == 2
    assert (await status("127.0.0.1:1", "--tls-ca", "only-this.pem"))[0] == 2
    code, report = await status(f"127.0.0.1:{free_port()},127.0.0.1:{free_port()}", "--json")
    assert (code, report["healthy"], {row["failure"] for row in report["members"]}) == (3, False, {"refused"})


@pytest.mark.slow
@pytest.mark.parametrize("size", [20, pytest.param(100, marks=pytest.mark.verify)])
async def test_many_members_are_asked_once_each(status, size):
    async with members(size, Settings.wan()) as cluster:
        await until(lambda: len({member.view.version for member in cluster}) == 1)
        code, report = await status(cluster[size // 2].endpoint, "--json")
        assert (code, len(report["members"])) == (0, size)
        assert {member.stats["status_requests"] for member in cluster} == {1}
