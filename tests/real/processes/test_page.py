"""The live page in Chromium, against real members: its header, and what it says about other members."""

import asyncio
import json
import os
import re
import shutil
import signal
import threading
from contextlib import AsyncExitStack, ExitStack, closing

import pytest

import rapid
from rapid._tools.agent.address import admin_endpoint
from rapid.admin import Admin
from rapid.cli.certificate_authority import CertificateAuthority, alternative_names
from rapid.testing import Network
from tests.support import waiting
from tests.support.ports import free_endpoints, free_port
from tests.support.processes import RAPID, run_command, started
from tests.tools.agent.browser import (
    PHONE,
    contains,
    count,
    expect,
    header,
    needs_browser,
    opened,
    photograph,
    text,
    tile,
)
from tests.tools.agent.test_admin import Stream
from tests.tools.agent.test_embedded import mounted

from .waiting import LAN, through, until, until_all_see

pytestmark = needs_browser
NGINX = shutil.which("nginx", path=f"{os.environ['PATH']}{os.pathsep}/usr/sbin")


async def start(fleet, *options):
    """Return an agent and the URL of its page. The default settings outlast a busy machine."""
    agent = await fleet.start("--admin", "0", *options)
    await until(fleet, lambda: agent.is_ready)
    return agent, agent.events("admin")[0]["url"]


async def start_seeds(fleet, addresses, seeds, *options):
    return [await start(fleet, "--listen", one, *through(seeds), *options) for one in addresses]


async def join(stack, *seeds, **options):
    member = rapid.Cluster("127.0.0.1:0", seeds=[seed.endpoint for seed in seeds], **options)
    stack.push_async_callback(member.close)
    await member.start()
    return member


async def serve(stack, member):
    return await stack.enter_async_context(Admin(member).serve("127.0.0.1:0"))


async def log_in(page, token):
    await page.get_by_label("admin token").fill(token)
    await page.keyboard.press("Enter")


async def idle(*_):
    await asyncio.Event().wait()


@pytest.mark.slow
async def test_a_sick_member_is_named_as_by_rapid_status_and_marked_on_other_pages(fleet):
    well, well_url = await start(fleet, *LAN)
    check = ("--self-check", f"http://127.0.0.1:{free_port()}/", "--self-check-interval", "0.5")
    sick, url = await start(fleet, *LAN, "--seed", str(well), *check)
    async with opened(url) as page:
        await header(page, "Sick")
        await until_all_see(fleet, 2, [well, sick])
        command = (*RAPID, "status", str(sick), "--json", "--patience", "0.1", "--timeout", "30")
        status = json.loads((await asyncio.to_thread(run_command, *command, check=False)).stdout)
        [finding] = [one for one in status["findings"] if one["code"] == "sick"]
        await header(page, "Sick", f"{finding['text']} {finding['remedy']}")
        await page.goto(well_url)
        await header(page, "Healthy", "1 sick")
        await expect(tile(page, sick).locator(".mark")).to_contain_text("✚")
        await contains(page, "#marks", "✚ sick")
        assert "rapid.s" not in await page.inner_text("body")


@pytest.mark.slow
async def test_a_blocked_loop_shows_without_a_new_view():
    blocks, continues = threading.Event(), threading.Event()

    async def application(member):
        async with rapid.shards(member, 4, idle, name="orders", hung_after=1):
            await asyncio.to_thread(blocks.wait)
            continues.wait()

    async with AsyncExitStack() as stack:
        member = await join(stack)
        page = await stack.enter_async_context(opened(await serve(stack, member)))
        running = asyncio.create_task(asyncio.to_thread(asyncio.run, application(member)))
        try:
            await contains(page, "#blocks", "4 of 4 shards")
            await header(page, "Healthy")
            blocks.set()
            await header(page, "Application hangs", "orders")
        finally:
            blocks.set()
            continues.set()
            await running
        await header(page, "Healthy")


@pytest.mark.slow
async def test_a_stopped_voter_is_missed_but_has_not_crashed(fleet, tmp_path):
    seeds = free_endpoints(3)
    (first, url), (second, _), (third, _) = [
        await start(fleet, "--listen", one, *through(seeds), "--state", str(tmp_path / f"{number}.sqlite"))
        for number, one in enumerate(seeds)
    ]
    await until_all_see(fleet, 3, [first, second, third])
    async with opened(url) as page:
        await header(page, "Healthy")
        third.terminate()
        await header(page, "Voter stopped", f"The voter {third} has stopped")
        await contains(page, "#changes", f"stopped {third}")
        await count(page, ".tile", 2)
        second.kill()
        await expect(page.locator("#state")).to_have_text(re.compile("No majority|Quorum lost"))


@pytest.mark.slow
async def test_a_frozen_or_killed_agent_is_not_shown_as_current(fleet):
    agent, url = await start(fleet, *LAN)
    async with opened(url) as page:
        await header(page, "Healthy", "1 member")
        agent.suspend()
        await header(page, "No connection", "The page shows its state of")
        await text(page, "#summary", "")
        await expect(page).to_have_title("No connection – Rapid")  # noqa: RUF001 - the title has this dash
        await expect(page.locator("main")).to_have_css("filter", "grayscale(1)")
        agent.send(signal.SIGCONT)
        await header(page, "Healthy")
        agent.kill()
        await header(page, "No connection")


@pytest.mark.slow
async def test_after_a_lost_quorum_the_history_says_who_crashed_and_who_moved(fleet):
    seeds, options = free_endpoints(5), ("--set", "quorum_timeout=3")
    [(first, url)] = await start_seeds(fleet, seeds[:1], seeds, *options)
    async with opened(url) as page:
        await header(page, "Waiting for members", "seeds")
        others = [agent for agent, _ in await start_seeds(fleet, seeds[1:], seeds, *options)]
        await until_all_see(fleet, 5, [first, *others])
        for agent in others[1:]:
            agent.kill()
        await header(page, "Quorum lost", f"Missing: {min(seeds[2:])}")
        await count(page, ".tile.failed", 3)
        await start_seeds(fleet, seeds[2:], seeds, *options)
        await header(page, "Healthy", "5 members")
        await expect(page.locator("#changes ul .failed button")).to_have_text(sorted(seeds[2:]))
        await count(page, ".tile.failed", 0)
        for survivor in seeds[:2]:
            await tile(page, survivor).click()
            await contains(page, "#why caption", re.compile("[Mm]oved to a new cluster"))
        await photograph(page, "moved")
        await tile(page, seeds[4]).click()
        await contains(page, "#why caption", "Removed as failed")


@pytest.mark.first_case
@pytest.mark.parametrize("role", [{"votes": False}, {"client": True}], ids=["worker", "client"])
async def test_a_process_that_does_not_vote_shows_all_reports_and_a_lost_majority(role):
    patient = rapid.Settings(quorum_timeout=600)
    async with AsyncExitStack() as stack:
        first = await join(stack, settings=patient)
        voters = [await join(stack, first, settings=patient) for _ in range(4)]
        worker = await join(stack, first, settings=patient, **role)
        page = await stack.enter_async_context(opened(await serve(stack, worker)))
        await header(page, "Healthy", "This client follows 5 members" if "client" in role else "6 members")
        await text(page, "#role", "this client" if "client" in role else "this member")
        await voters[0].close()
        await header(page, "Healthy", "1 failed and removed")
        await tile(page, voters[0].endpoint).click()
        [removed] = first._feed.journal.removals
        for heard in removed.reports:
            await contains(page, "#why", str(heard.alert.observer))
        await asyncio.gather(*(voter.close() for voter in voters[1:]))
        await header(page, "No majority", "of 4 voters")


@pytest.mark.slow
async def test_a_server_counts_its_clients_which_say_when_they_have_no_view(fleet):
    [address] = free_endpoints(1)
    _, url = await start(fleet, "--client", "--seed", address)
    async with opened(url) as page:
        await header(page, "Waiting for members", "This client is joining")
        server, server_url = await start(fleet, "--listen", address)
        await header(page, "Healthy", "This client follows 1 member")
        await photograph(page, "client")
        other = await page.context.new_page()
        await other.goto(server_url)
        await header(other, "Healthy", "serves 1 client")
        server.kill()
        await header(page, "No current view", address)
        await text(page, "#summary", "")
        await start(fleet, "--listen", address)
        await contains(page, "#changes", f"restarted, or moved to a new cluster {address}")
        await expect(page.locator("#in-flight")).to_be_hidden()


@pytest.mark.slow
async def test_a_failure_from_before_the_page_stays_until_the_address_leaves():
    async with AsyncExitStack() as stack:
        first = await join(stack)
        _, crashed = await join(stack, first), await join(stack, first)
        await crashed.close()
        await waiting.until(lambda: first.view.size == 2)
        url = await stack.enter_async_context(mounted(Admin(first, token="key")))
        page = await stack.enter_async_context(opened(url))
        await log_in(page, "key")
        await header(page, "Healthy", "1 failed and removed")
        await expect(tile(page, crashed.endpoint)).to_contain_class("failed")
        await contains(page, "#changes", f"failed {crashed.endpoint}")
        async with rapid.Cluster(crashed.endpoint, seeds=[first.endpoint]):
            await count(page, ".tile:not(.failed)", 3)
        await contains(page, "#changes", f"left {crashed.endpoint}")
        await count(page, ".tile", 2)
        await first.leave()
        await header(page, "Stopped")
        await text(page, "#summary", "")


@pytest.mark.slow
async def test_a_search_for_a_shard_leaves_its_owner():
    async with AsyncExitStack() as stack:
        members, blocks = [], []
        for number in range(4):
            metadata = {"url": f"http://10.0.7.4{number}:8000", "zone": f"z{number % 2}"}
            members.append(await join(stack, *members[:1], metadata=metadata))
        for member in members:
            blocks.append(rapid.shards(member, 600, idle, name="users"))
        async with asyncio.TaskGroup() as entering:
            for block in blocks:
                entering.create_task(stack.enter_async_context(block))
        page = await stack.enter_async_context(opened(await serve(stack, members[0])))
        await contains(page, "#blocks", "600 of 600 shards run on 4 members")
        await expect(page.locator(".heading")).to_have_text(["z02", "z12"])
        for shard in (7, 40, 0, 599):
            await page.fill("#filter", str(shard))
            await text(page, "#found", "1 of 4")
            owner = tile(page, blocks[0].owner(shard).endpoint)
            await contains(page, ".tile .runs", re.compile(rf"^users: {shard} and \d+ more"))
            await text(page, ".heading .count", "1")
            await page.keyboard.press("Tab")
            await expect(owner).to_be_focused()
        await photograph(page, "search")
        await page.fill("#filter", "z1")
        await text(page, "#found", "2 of 4")


@pytest.mark.slow
async def test_many_tabs_stay_current_beside_all_event_streams(fleet):
    agent, url = await start(fleet, *LAN)
    with ExitStack() as streams:
        for _ in range(16):
            await streams.enter_context(closing(Stream(admin_endpoint(url)))).next()
        async with opened(url) as first:
            tabs = [first, *[await first.context.new_page() for _ in range(6)]]
            for tab in tabs[1:]:
                await tab.goto(url)
            await fleet.start(*LAN, "--seed", str(agent))
            for tab in tabs:
                await header(tab, "Healthy", "2 members")


@pytest.mark.slow
async def test_twenty_members_on_both_sides_of_a_partition_and_on_a_phone():
    settings = rapid.Settings.local(probe_interval=0.5, probe_timeout=0.4)
    async with Network(settings) as network, AsyncExitStack() as stack:
        members = await network.start(20)
        minority, majority = members[:2], members[2:]
        page = await stack.enter_async_context(opened(await serve(stack, minority[0])))
        await header(page, "Healthy", "20 members")
        await count(page, "[data-size=medium] .tile", 20)
        network.partition(minority, majority)
        await header(page, "Quorum lost")
        other = await page.context.new_page()
        await other.goto(await serve(stack, majority[0]))
        await header(other, "Healthy", "2 failed and removed")
        await expect(tile(other, minority[0].endpoint)).to_be_in_viewport()
        await other.set_viewport_size(PHONE)
        await other.locator(".tile").nth(3).click()
        await expect(other.locator("#member-title")).to_be_in_viewport()
        assert await other.evaluate("document.documentElement.scrollWidth <= innerWidth")
        await photograph(other, "selected")
        network.heal()
        await contains(page, "#changes", "Evicted")
        await header(page, "Healthy", "20 members")


@pytest.mark.skipif(NGINX is None, reason="no nginx here")
async def test_behind_nginx_with_tls_only_the_token_opens_the_page(fleet, tmp_path):
    issued = CertificateAuthority.found_in(tmp_path).certify("proxy", alternative_names(["127.0.0.1"]), 1)
    (token := tmp_path / "token").write_text("s3cr3t\n")
    agent, url = await start(fleet, *LAN, "--admin-token-file", str(token))
    kinds, port = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"), free_port()
    folders = " ".join(f"{kind}_temp_path {tmp_path / kind};" for kind in kinds)
    (configuration := tmp_path / "nginx.conf").write_text(
        f"daemon off; master_process off; pid {tmp_path}/pid; events {{}}"
        f" http {{ access_log off; {folders} server {{ listen 127.0.0.1:{port} ssl;"
        f" ssl_certificate {issued.certificate}; ssl_certificate_key {issued.key};"
        f" location /bare/ {{ proxy_pass {url}; }}"
        f" location /host/ {{ proxy_pass {url}; proxy_set_header Host rapid.example.org; }} }} }}"
    )
    with started(NGINX, "-e", "stderr", "-c", str(configuration)):
        await waiting.until((tmp_path / "pid").exists)  # it is written once the port listens
        async with opened("about:blank", ignore_https_errors=True) as page:
            for size, prefix in enumerate(("bare", "host"), 2):
                await page.goto(f"https://127.0.0.1:{port}/{prefix}/")
                await header(page, "Token needed")
                assert not re.search(r"\d|None", await page.inner_text("body") + await page.title())
                await log_in(page, "wrong")
                await header(page, "Wrong token")
                await log_in(page, "s3cr3t")
                await fleet.start(*LAN, "--seed", str(agent))
                await header(page, "Healthy", f"{size} members")
            agent.kill()
            await header(page, "No connection", "status 502")
