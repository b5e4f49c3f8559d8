"""The pages of real processes in Chromium, through a lost quorum and back."""

import asyncio
import re
import signal
import time
from contextlib import AsyncExitStack
from datetime import datetime

import pytest

import rapid
from rapid.admin import Admin
from rapid.integrations.fastapi import lifespan
from tests.support import waiting
from tests.support.ports import free_endpoints
from tests.tools.agent.browser import contains, count, expect, header, needs_browser, opened, photograph, tile
from tests.tools.agent.test_embedded import mounted

from .test_page import join, log_in, serve, start, start_seeds
from .waiting import LAN, through, until_all_see

pytestmark = [needs_browser, pytest.mark.slow]
QUICK = ("--set", "quorum_timeout=3")
RECORD = """() => {
    window.accused = new Set();
    const failed = () => document.querySelectorAll(".tile.failed");
    const note = () => failed().forEach(tile => accused.add(tile.dataset.endpoint));
    new MutationObserver(note).observe(byId("grid"), { subtree: true, childList: true, attributes: true });
}"""
RECORD_HEADERS = """() => {
    window.headers = [];
    const note = () => headers.push(`${byId("health").dataset.kind}: ${byId("state").textContent}`);
    new MutationObserver(note).observe(byId("health"), { subtree: true, childList: true, attributes: true });
}"""


async def start_cluster(fleet, role, folder=None):
    """Return five voters, a function that starts some again, and the page's URL of a process in this role."""
    seeds = free_endpoints(5)

    async def start_voters(*numbers):
        def options(number):
            state = () if folder is None else ("--state", str(folder / str(number)))
            return "--listen", seeds[number], *through(seeds), *state

        return [await start(fleet, *LAN, *options(number)) for number in numbers]

    voters, urls = zip(*await start_voters(*range(5)), strict=True)
    worker, url = await start(fleet, *LAN, *through(seeds), "--no-vote")
    await until_all_see(fleet, 6, [*voters, worker])
    if role == "client":
        _, url = await start(fleet, "--client", *through(seeds))
    return voters, start_voters, urls[0] if role == "voter" else url


async def expect_outage(page, word, voters):
    await expect(page.locator("#changes .outage b")).to_have_text([word])
    await expect(page.locator("#changes .outage button")).to_have_text(sorted(map(str, voters)))


@pytest.mark.parametrize("role", ["non-voter", "client", "voter"])
async def test_the_header_stays_red_while_three_voters_are_frozen(fleet, role):
    voters, _, url = await start_cluster(fleet, role)
    frozen = voters[1:4]
    async with opened(url) as page:
        await header(page, "Healthy", "6 members")
        await expect(page.locator("#identity")).not_to_contain_text("0.0.0.0", use_inner_text=True)
        for agent in frozen:
            agent.suspend()
        await expect(page.locator("#health")).to_have_attribute("data-kind", "bad")
        await page.evaluate(RECORD_HEADERS)
        sampled = set()

        async def sample():  # besides the page, so that some request spans each change of the state
            while True:
                sampled.add((await (await page.request.get(f"{url}verdict")).json())["level"])
                await asyncio.sleep(0.1)

        sampling = asyncio.create_task(sample())
        lost = "No current view" if role == "client" else "Quorum lost"
        await expect(page.locator("#state")).to_have_text(lost, timeout=120_000)
        await asyncio.sleep(5)  # to show that it does not turn green
        sampling.cancel()
        await asyncio.gather(sampling, return_exceptions=True)
        assert sampled == {"bad"}
        assert set(await page.evaluate("headers")) <= {"bad: No majority", f"bad: {lost}"}
        await page.get_by_text("Details and remedy").click()
        await contains(page, "#remedy", "missing voters again")
        await photograph(page, f"{role} frozen")
        for agent in frozen:
            agent.send(signal.SIGCONT)
        await header(page, "Healthy", "6 members")
        await expect_outage(page, "unreachable", frozen)
        await photograph(page, f"{role} thawed")


@pytest.mark.parametrize("has_files", [True, False], ids=["state files", "no files"])
@pytest.mark.parametrize("role", ["client", "non-voter"])
async def test_a_page_that_was_closed_names_the_voters_that_were_down(fleet, tmp_path, role, has_files):
    voters, start_voters, url = await start_cluster(fleet, role, tmp_path if has_files else None)
    dead = voters[1:4]
    for agent in dead:
        agent.kill()
    await asyncio.sleep(5)  # the outage, which is too short for a lost quorum
    restarted = [agent for agent, _ in await start_voters(1, 2, 3)]
    await until_all_see(fleet, 6, restarted)  # with state files, perhaps in the same view as before
    async with opened(url) as page:
        await expect_outage(page, "down", dead)
        await header(page, "Healthy", "6 members")
        if not has_files:
            await expect(page.locator("#changes ul .failed button")).to_have_text(sorted(map(str, dead)))
            await expect(page.locator("#changes")).not_to_contain_text("restarted, or moved")
        await photograph(page, f"{role} unwatched{' with files' * has_files}")


async def test_a_voter_that_has_restarted_alone_waits_for_the_others(fleet):
    voters, start_voters, url = await start_cluster(fleet, "voter")
    async with opened(url) as page:
        for agent in voters[1:4]:
            agent.kill()
        await header(page, "Quorum lost")
        await start_voters(1)
        await header(page, "Quorum lost", f"waiting for the others: {voters[1]}.")
        await expect(tile(page, voters[1])).to_contain_text("restarted, waiting")
        await expect_failed(page, map(str, voters[2:4]))
        await contains(page, "#remedy", "30 s")
        await photograph(page, "restarted alone")


async def expect_failed(page, dead):
    await expect(page.locator(".tile.failed .name")).to_have_text(sorted(dead))


@pytest.mark.parametrize("role", ["non-voter", "client"])
async def test_a_process_without_a_vote_names_the_dead_voters_and_no_other(fleet, role):
    seeds = free_endpoints(5)
    voters = [agent for agent, _ in await start_seeds(fleet, seeds, seeds, "--set", "quorum_timeout=8")]
    worker, url = await start(fleet, *LAN, *through(seeds), "--no-vote", *QUICK)
    await until_all_see(fleet, 6, [*voters, worker])
    if role == "client":
        _, url = await start(fleet, "--client", "--seed", str(worker))
    async with opened(url) as page:
        await header(page, "Healthy", "6 members")
        await page.evaluate(RECORD)
        for agent in voters[1:4]:
            agent.kill()
        await expect_failed(page, seeds[1:4])
        await header(page, "Quorum lost" if role == "non-voter" else "No current view", "3 of 5 voters")
        await contains(page, "#brief", ", ".join(sorted(seeds[1:4])))
        await photograph(page, f"{role} without a quorum")
        await start_seeds(fleet, seeds[1:4], seeds)
        await header(page, "Healthy", "6 members")
        await expect(page.locator("#changes ul .failed button")).to_have_text(sorted(seeds[1:4]))
        await photograph(page, f"{role} afterwards")
        assert sorted(await page.evaluate("[...accused]")) == sorted(seeds[1:4])


@pytest.mark.parametrize("mounts", ["before the start", "after the start"])
async def test_a_mounted_page_remembers_an_outage_that_nobody_has_watched(fleet, monkeypatch, mounts):
    monkeypatch.setattr("rapid.integrations.lifespan_members._followers", set())
    seeds = free_endpoints(5)
    member = rapid.Cluster(seeds[0], seeds=seeds, settings=rapid.Settings(quorum_timeout=3))
    admins = [Admin(token="key")] if mounts == "before the start" else []

    async def application(scope, receive, send):
        await admins[0](scope, receive, send)

    agents = [agent for agent, _ in await start_seeds(fleet, seeds[1:], seeds, *QUICK)]
    async with mounted(application, lifespan=lifespan(lambda: member)) as url:
        admins.append(Admin(token="key"))
        await until_all_see(fleet, 5, agents)
        await waiting.until(lambda: member.view.size == 5)
        for agent in agents[1:]:
            agent.kill()
        await waiting.until(lambda: member.status.state is rapid.MemberState.QUORUM_LOST)
        await start_seeds(fleet, seeds[2:], seeds, *QUICK)
        await waiting.until(lambda: member.status.is_ready and member.view.size == 5)
        async with opened(url) as page:
            await log_in(page, "key")
            await header(page, "Healthy", "5 members")
            await expect(page.locator("#changes ul .failed button")).to_have_text(sorted(seeds[2:]))
            await contains(page, "#changes", "Quorum lost")
            await photograph(page, "never visited")


async def test_a_late_history_has_each_event_once_and_at_its_own_time():
    async with AsyncExitStack() as stack:
        first = await join(stack, settings=rapid.Settings(quorum_timeout=1))
        second, third = await join(stack, first), await join(stack, first)
        await third.close()
        await waiting.until(lambda: first.view.size == 2)
        await second.close()
        await waiting.until(lambda: not first.status.is_ready)
        created = time.time()
        page = await stack.enter_async_context(opened(await serve(stack, first)))
        await expect_outage(page, "down", [second.endpoint])
        events = page.locator("#changes > li:not(.outage)")
        await expect(events.locator("strong")).to_have_text(["Quorum lost", re.compile("View")])
        await contains(page, "#changes", f"failed {third.endpoint}")
        times = await events.locator("time").evaluate_all("all => all.map(time => time.dateTime)")
        lost, removed = (datetime.fromisoformat(text).timestamp() for text in times)
        assert removed + 0.5 < lost < created


async def test_twenty_members_lose_a_zone_and_then_their_quorum(fleet):
    seed, _ = await start(fleet, *LAN, *QUICK, "--metadata", "zone=a")
    options = (*LAN, *QUICK, "--seed", str(seed))
    others = [await fleet.start(*options, "--metadata", f"zone={'abbc'[n % 4]}") for n in range(18)]
    worker, url = await start(fleet, *options, "--no-vote", "--metadata", "zone=a")
    await until_all_see(fleet, 20, [seed, *others, worker])
    async with opened(url) as page:
        await header(page, "Healthy", "20 members")
        await page.evaluate(RECORD)
        zone = others[3::4]
        for agent in zone:
            agent.kill()
        await header(page, "Healthy", "4 failed and removed")
        await page.fill("#filter", "zone=c")
        await count(page, ".tile", 4)
        await page.fill("#filter", "")
        dead = [*zone, *others[1::4], *others[2::4]]
        for agent in dead[4:]:
            agent.kill()
        await header(page, "Quorum lost", "9 of 15 voters")
        await count(page, ".tile:is(.failed, .unreachable)", len(dead))
        await photograph(page, "twenty")
        assert set(await page.evaluate("[...accused]")) <= set(map(str, dead))


async def test_the_work_panel_shows_real_locks_and_schedules_until_their_member_has_left():
    async def report(*_):
        pass

    patient = rapid.Settings(lease=15)  # a browser may starve this process for seconds
    async with AsyncExitStack() as stack:
        first = await join(stack, settings=patient)
        worker = await join(stack, first, settings=patient)
        page = await stack.enter_async_context(opened(await serve(stack, first)))
        async with (
            rapid.schedule(worker, report, every=3600, name="report"),
            rapid.locks(worker) as locks,
            locks.hold("invoice"),
        ):
            await contains(page, "#blocks", f"1 held on {worker.endpoint}")
            await contains(page, "#blocks", f"report runs on {worker.endpoint}")
            await expect(tile(page, worker.endpoint)).to_contain_text("invoice")
            await header(page, "Healthy")
            await photograph(page, "locks")
        await worker.leave()
        await header(page, "Work without a worker", "report")
        await count(page, "#blocks li", 1)
        await contains(page, "#changes", f"began to hand off {worker.endpoint}")
