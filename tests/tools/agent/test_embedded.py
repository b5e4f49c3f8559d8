"""The page and the commands on a member that an application embeds, mounted or on a port of their own."""

import asyncio
import json
import socket
import time
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
import uvicorn
from fastapi import FastAPI
from starlette.routing import Mount
from structlog.testing import capture_logs

import rapid
from rapid import Cluster, Settings, blocking
from rapid._tools.agent.address import admin_url
from rapid.admin import Admin, _Routes
from rapid.cli import main
from rapid.cli.remote import AgentClient
from rapid.integrations.fastapi import lifespan
from tests.support.waiting import until

ANY = "127.0.0.1:0"
LOCAL = Settings.local()
PREFIX = "/ops/rapid"


@pytest.fixture(autouse=True)
def variables(monkeypatch):
    monkeypatch.delenv("RAPID_ADMIN", raising=False)
    monkeypatch.setenv("RAPID_ADMIN_TOKEN", "key")


@pytest.fixture
def command(capsys):
    """Run a command, and return its exit status and all that it printed."""

    async def run(url, *arguments):
        capsys.readouterr()
        status = await asyncio.to_thread(main, [*map(str, arguments), "--admin", url])
        return status, "".join(capsys.readouterr())

    return run


@asynccontextmanager
async def mounted(admin, **options):
    """Serve an application that has mounted ``admin`` as uvicorn does by default, and give its URL."""
    app = FastAPI(**options)
    app.mount(PREFIX, admin)
    server = uvicorn.Server(uvicorn.Config(app, log_config=None, ws="none"))
    with socket.create_server(("127.0.0.1", 0)) as listening:
        url = f"http://127.0.0.1:{listening.getsockname()[1]}{PREFIX}"
        serving = asyncio.create_task(server._serve([listening]))  # without its signal handlers
        try:
            await until(lambda: server.started)
            yield url
        finally:
            server.should_exit = True
            await asyncio.wait_for(serving, 30)


async def join(stack, *seeds, **options):
    member = Cluster(ANY, seeds=[seed.endpoint for seed in seeds], settings=LOCAL, **options)
    stack.push_async_callback(member.close)
    await member.start()
    return member


def get(url, token=None):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    try:
        with urlopen(Request(url, headers=headers), timeout=30) as response:
            return response.status, json.load(response)
    except HTTPError as error:
        with error:
            return error.code, json.load(error)


@pytest.mark.slow
async def test_why_locks_and_force_new_cluster_work_under_a_prefix(command, monkeypatch):
    async with AsyncExitStack() as stack:
        a = await join(stack)
        b, c = await join(stack, a), await join(stack, a)
        await c.close()
        await until(lambda: a.view.size == 2)
        # created after the removal, which it explains all the same
        url = await stack.enter_async_context(mounted(Admin(a, token="key")))
        status, said = await command(url, "why", c.endpoint)
        assert (status, f"{c.endpoint} was removed as failed" in said, "down (refused)" in said) == (
            0,
            True,
            True,
        )
        assert "at least since view" in (await command(url, "why", b.endpoint))[1]

        async with rapid.locks(a) as locks, locks.hold("invoice"):
            [_, row] = (await command(f"{url}/", "locks"))[1].splitlines()
            assert row.split()[:3] == ["invoice", "holds", str(a.endpoint)]

        lost = a.view.cluster_id
        await b.close()
        await until(lambda: a.status.state is rapid.MemberState.QUORUM_LOST)
        monkeypatch.setenv("RAPID_ADMIN_TOKEN", "wrong")
        status, said = await command(url, "force-new-cluster", "--yes")
        assert (status, "wrong or missing token" in said, a.view.cluster_id) == (1, True, lost)
        monkeypatch.setenv("RAPID_ADMIN_TOKEN", "key")
        assert (await command(url, "force-new-cluster", "--yes"))[0] == 0
        await until(lambda: a.status.is_ready)
        assert (a.view.size, a.view.cluster_id != lost) == (1, True)

        status, said = await command(url.replace("ops", "oops"), "members")
        assert (status, "no admin endpoint under /oops/rapid" in said) == (3, True)


async def test_a_mistyped_url_works_or_is_explained(command):
    async with Cluster(ANY, settings=LOCAL) as cluster, mounted(Admin(cluster)) as url:
        assert (await command(url.removeprefix("http://"), "members"))[0] == 0
        status, said = await command(url.removesuffix(PREFIX), "members")
        assert (status, "mounted" in said) == (3, True)
        for start in ("http://me:hunter2@", "me:hunter2@", "https://hunter2@"):
            status, said = await command(url.replace("http://", start), "members")
            assert (status, "RAPID_ADMIN_TOKEN" in said, "hunter2" in said) == (2, True, False)


async def test_a_timeout_names_the_blocked_loop_and_what_still_answers(command, monkeypatch):
    monkeypatch.setattr("rapid.cli.remote.ANSWER_TIMEOUT", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as blocked:  # only the kernel accepts
        status, said = await command(f"http://127.0.0.1:{blocked.getsockname()[1]}{PREFIX}", "locks")
    assert (status, "event loop" in said, "'rapid status'" in said) == (3, True, True)


@pytest.mark.slow
async def test_members_names_the_grantor_and_leave_says_that_the_process_stays(command, monkeypatch):
    monkeypatch.setenv("RAPID_ADMIN_TOKEN", "key")
    async with Cluster(ANY, settings=LOCAL) as cluster, mounted(Admin(cluster, token="key")) as url:
        async with rapid.locks(cluster) as locks:
            # another application, because each keeps its survey for a while
            async with locks.hold("invoice"), Admin(cluster).serve(0) as other:
                assert "locks: 1 of 1 (invoice)" in (await command(other, "members"))[1]
            assert (await command(url, "members"))[1].endswith("  grantor of locks\n")
        status, said = await command(url, "leave")
        assert (status, "agent ends" in said, "process still runs" in said) == (0, False, True)


@pytest.mark.parametrize("way", ["mounted", "served"])
async def test_without_a_token_every_command_is_off_also_on_loopback(way, command, monkeypatch):
    monkeypatch.delenv("RAPID_ADMIN_TOKEN")
    async with Cluster(ANY, settings=LOCAL) as cluster:
        admin = Admin(cluster)
        monkeypatch.setenv("RAPID_ADMIN_TOKEN", "any")
        async with mounted(admin) if way == "mounted" else admin.serve(0) as url:
            for arguments in (
                ["leave"],
                ["update", "--metadata", "a=b"],
                ["force-new-cluster", "--yes"],
                ["release-seat", "10.0.0.1:1"],
                ["schedules", "reset", "a"],
                ["schedules", "delete", "a"],
            ):
                status, said = await command(url, *arguments)
                assert (status, "the server has none" in said) == (1, True)
            assert (await command(url, "members"))[0] == (way == "mounted")
        assert (cluster.view.version, cluster.status.is_ready) == (1, True)


@pytest.mark.parametrize("way", ["mounted", "served"])
async def test_a_command_needs_the_whole_token_also_on_loopback(way, command, monkeypatch):
    async with Cluster(ANY, settings=LOCAL) as cluster:
        admin = Admin(cluster, token="key")
        async with mounted(admin) if way == "mounted" else admin.serve(0) as url:
            for token in ("", "ke", "keys", "KEY"):
                monkeypatch.setenv("RAPID_ADMIN_TOKEN", token)
                status, said = await command(url, "update", "--metadata", "a=b")
                assert (status, "wrong or missing token" in said, cluster.me.metadata) == (1, True, {})
            monkeypatch.setenv("RAPID_ADMIN_TOKEN", "key")
            assert (await command(url, "update", "--metadata", "a=b"))[0] == 0


async def test_a_mounted_endpoint_tells_nothing_without_the_token(command, monkeypatch):
    async with Cluster(ANY, settings=LOCAL) as cluster, mounted(Admin(cluster)) as url:
        assert (await asyncio.to_thread(get, f"{url}/readyz"))[0] == 200
        monkeypatch.delenv("RAPID_ADMIN_TOKEN")
        for given, name in ((url, "members"), (url, "watch"), (f"{url}/members", "locks")):
            status, said = await command(given, name)
            assert (status, "wrong or missing token" in said) == (1, True)


def test_a_blocking_member_is_served_before_its_start_and_after_its_end(monkeypatch):
    monkeypatch.setenv("RAPID_ADMIN_TOKEN", "key")
    cluster = blocking.Cluster(ANY, settings=LOCAL, metadata={"zone": "a"})
    with Admin(cluster, token="key\n").serve(0) as url:
        assert (get(f"{url}readyz")[1]["state"], get(f"{url}locks", "key")[0]) == ("joining", 503)
        with cluster:
            assert main(["update", "--metadata", "role=web", "--admin", f"{url}members?x=1"]) == 0
            assert cluster.me.metadata == {"role": "web", "zone": "a"}
            with pytest.raises(rapid.BindError), Admin(cluster).serve(url):
                pass
            assert main(["leave", "--admin", url]) == 0
            assert get(f"{url}livez")[0] == 503
    with pytest.raises(OSError, match="refused"):
        get(f"{url}livez")


async def test_a_served_application_answers_while_the_event_loop_is_blocked():
    async with Cluster(ANY, settings=LOCAL) as cluster, Admin(cluster).serve(0) as url:
        assert get(f"{url}members", "key")[1]["size"] == 1  # blocks this loop


async def test_watch_misses_nothing_and_does_not_hold_up_the_shutdown(monkeypatch):
    monkeypatch.setattr(_Routes, "stream_seconds", 0.05)
    made, versions = [], []

    def make():
        made.append(Cluster(ANY, settings=LOCAL))
        return made[0]

    def watch(url):
        with suppress(rapid.RapidError):
            for report in AgentClient(*admin_url(url)).events():
                if report["event"] == "view":
                    versions.append(report["version"])

    async with mounted(Admin(), lifespan=lifespan(make)) as url:
        watching = asyncio.create_task(asyncio.to_thread(watch, url))
        await until(lambda: versions)
        began = time.monotonic()
        while time.monotonic() - began < 0.3:  # through several streams
            view = await made[0].update(metadata={"at": str(time.monotonic())})
            await asyncio.sleep(0.01)
        await until(lambda: versions[-1] == view.version)
    await watching
    assert versions == list(range(1, view.version + 1))


async def test_why_names_the_observer_that_refuses_a_joiner(command):
    async def refuse_marked(member):
        return "marked" not in member.metadata

    async with AsyncExitStack() as stack:
        strict = await join(stack, health_check=refuse_marked)
        asked = await join(stack, strict)
        url = await stack.enter_async_context(Admin(asked).serve(0))
        joiner = Cluster(ANY, seeds=[strict.endpoint], settings=LOCAL, metadata={"marked": "yes"})
        # the asked member is not its seed, so only the other observer knows of the refusal
        stack.push_async_callback(joiner.close)
        await joiner.bind()
        joining = asyncio.create_task(joiner.start())
        await until(lambda: strict.stats["joiners_unreachable"] or joining.done())
        said = (await command(url, "why", joiner.endpoint))[1]
        joining.cancel()
        await asyncio.wait([joining])
        assert f"{strict.endpoint} refused it" in said
        assert "health check finds it unhealthy" in said


async def test_why_asks_other_members_about_a_removal_that_this_one_has_not_seen(command):
    async with AsyncExitStack() as stack:
        a = await join(stack)
        failed = await join(stack, a, votes=False)
        await failed.close()
        await until(lambda: a.view.size == 1)
        url = await stack.enter_async_context(Admin(await join(stack, a, votes=False)).serve(0))
        assert (
            f"in view 3 as refused, reported by {a.endpoint}"
            in (await command(url, "why", failed.endpoint))[1]
        )
        assert f"try 'rapid status {a.endpoint}'" in (await command(str(a.endpoint), "members"))[1]


async def test_bad_arguments_and_a_missing_member_are_named():
    for token in ("", " ", "é", 7):
        with pytest.raises(rapid.SettingsError, match="token"):
            Admin(token=token)
    with pytest.raises(rapid.SettingsError, match="cluster"):
        Admin("127.0.0.1:7400")
    with pytest.raises(rapid.StateError, match="needs the member"):
        Admin().serve()
    async with mounted(Admin()) as url:
        status, body = await asyncio.to_thread(get, f"{url}/members")
        assert (status, "no member" in body["error"]) == (503, True)


async def test_a_command_with_an_unknown_path_acts_on_no_member(command, monkeypatch):
    monkeypatch.setenv("RAPID_ADMIN_TOKEN", "key")
    async with AsyncExitStack() as stack:
        a, b = await join(stack), await join(stack)
        routes = [Mount("/b", Admin(b, token="key")), Mount("/", root := Admin(a, token="key"))]
        url = (await stack.enter_async_context(mounted(root, routes=routes))).removesuffix(PREFIX)
        for path in ("/typo", "/b/typo", "/typo/members"):
            assert (await command(url + path, "leave"))[0] == 3
        assert str(a.endpoint) in (await command(f"{url}/members", "members"))[1]
        assert (await command(f"{url}/b/members", "leave"))[0] == 0
        assert (a.status.is_ready, b.status.is_ready) == (True, False)


@pytest.mark.parametrize("how", ["served", "mounted"])
def test_a_member_outlives_its_admin_quietly_and_its_changes_are_still_counted(how):
    pytest.importorskip("prometheus_client")

    def read_metrics(url):
        with urlopen(f"{url.rstrip('/')}/metrics", timeout=30) as response:
            return response.read().decode()

    async def scrape(member):
        async with Admin(member).serve(ANY) if how == "served" else mounted(Admin(member)) as url:
            return await asyncio.to_thread(read_metrics, url)

    with capture_logs() as logs, blocking.Cluster(ANY, settings=LOCAL) as member:
        assert "\nrapid_view_changes_total 0.0\n" in asyncio.run(scrape(member))
        member.update(metadata={"a": "b"})
        assert "\nrapid_view_changes_total 1.0\n" in asyncio.run(scrape(member))
    assert not [entry for entry in logs if "subscription" in entry["event"]]


async def test_a_search_finds_an_item_beyond_the_sample_and_among_many_that_contain_it():
    async def idle(*_):
        await asyncio.Event().wait()

    async with AsyncExitStack() as stack:
        a = await join(stack)
        await stack.enter_async_context(
            rapid.shards(a, [*(f"T{n}" for n in range(1, 150)), "T"], idle, name="")
        )
        locks = await stack.enter_async_context(rapid.locks(a))
        await stack.enter_async_context(locks.hold("t149"))
        url = await stack.enter_async_context(Admin(a).serve("127.0.0.1:0"))

        async def search(text):
            _, answer = await asyncio.to_thread(get, f"{url}work?search={text}", "key")
            return {block["kind"]: block["sample"] for block in answer["work"][str(a.endpoint)]}

        await until(lambda: a.work[0].owned == 150)
        assert await search("t149") == {"shards": ["T149"], "locks": ["t149"], "singleton": []}
        assert (await search("T"))["shards"][0] == "T"
