"""The pages on both sides of a real partition, in a browser that reaches all members."""

import shlex

import pytest

from rapid._tools.agent.fleet import Fleet
from rapid._tools.bench.network import Network, between
from tests.real.processes.test_page import log_in
from tests.real.processes.test_page_outages import RECORD
from tests.real.processes.waiting import until_all_see
from tests.tools.agent import browser
from tests.tools.agent.browser import count, expect, header, opened, photograph

from .cluster import AGENT, PORT

pytestmark = [pytest.mark.network, browser.needs_browser, pytest.mark.timeout(400)]


async def test_the_minority_does_not_call_the_majority_failed(rights, tmp_path, monkeypatch):
    (token := tmp_path / "token").write_text("s3cr3t")
    with Network(7) as network:
        *hosts, operator = network.hosts
        (wrapper := tmp_path / "browser").write_text(
            f'#!/bin/sh\nexec {shlex.join(operator.command(browser.BROWSER))} "$@"\n'
        )
        wrapper.chmod(0o700)
        monkeypatch.setattr(browser, "BROWSER", str(wrapper))
        async with Fleet() as fleet:
            agents = []
            for host in hosts:
                options = ["--listen", f"{host.address}:{PORT}", "--seed", f"{hosts[0].address}:{PORT}"]
                options += ["--admin", f"{host.address}:7480", "--admin-token-file", str(token)]
                options += ["--no-vote"] if host is hosts[5] else []
                agents.append(await fleet.launch(host.command(*AGENT, *options)))
            await until_all_see(fleet, 6, agents)
            async with opened("about:blank") as majority:
                voter, worker = [await majority.context.new_page() for _ in range(2)]
                for page, host in ((majority, hosts[0]), (voter, hosts[4]), (worker, hosts[5])):
                    await page.goto(f"http://{host.address}:7480/")
                    await log_in(page, "s3cr3t")
                    await header(page, "Healthy", "6 members")
                    await page.evaluate(RECORD)
                network.drop(*between(hosts[:3], hosts[3:]))
                await header(majority, "Healthy", "3 failed and removed")
                for page in (voter, worker):
                    await header(page, "Quorum lost", "Missing 3 of 5 voters")
                    await expect(page.locator(".tile.unreachable .name")).to_have_text(
                        list(map(str, agents[:3]))
                    )
                    assert await page.evaluate("[...accused]") == []
                await photograph(worker, "partition")
                network.heal()
                for page in (majority, voter, worker):
                    await header(page, "Healthy", "6 members")
                    await count(page, ".tile:is(.failed, .unreachable)", 0)
                await expect(voter.locator("#changes")).to_contain_text(
                    f"rejoined after an eviction {agents[4]}"
                )
