"""The page in a real browser while something is wrong: its parts agree, and say no more than is known."""

import re
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from rapid._tools.agent import work_survey
from rapid._tools.agent.assessment import Assessment
from rapid.detection.alert import AlertReason
from rapid.overlay.configuration import Configuration
from rapid.views.translator import view_of
from rapid.views.view import OtherClusterFound, QuorumLost, ViewGap

from .browser import PHONE, contains, count, expect, header, needs_browser, photograph, text, tile
from .stub import CLUSTER, Stub, at, block, member
from .test_page import shown

pytestmark = [needs_browser, pytest.mark.slow]


def formed(size, zones=""):
    stub = Stub()
    stub.change(member(number, metadata={"zone": zones[number]} if zones else {}) for number in range(size))
    return stub


async def search(page, wanted, *numbers):
    await page.fill("#filter", wanted)
    await expect(page.locator("#found")).not_to_contain_text("searching")
    await expect(page.locator(".tile .name")).to_have_text([str(at(number)) for number in numbers])


async def test_a_search_keeps_the_last_known_owner_of_a_shard():
    stub = formed(5)
    stub.work = {at(n): (block("orders", str(n + 5), f"{n + 5}2", f"orders-{n + 5}2"),) for n in range(5)}
    stub.work[at(3)] += (block("named", "orders-7"),)
    async with shown(stub) as page:
        assert await page.get_attribute("#filter", "autocapitalize") == "off"
        await search(page, "7", 2)
        await search(page, "Orders-7", 3)
        stub.work |= {at(2): None, at(3): None}
        await contains(page, "#found", "no answer from 2")
        await expect(page.locator(".tile .runs")).to_have_text(
            ["no answer; last known work:", "named: orders-7"]
        )
        await photograph(page, "silent owner")
        await search(page, "7", 2)
        await page.reload()  # now nothing is known of the silent members, so either may be the owner
        for name in ("7", "orders-7", "0"):
            await search(page, name, 2, 3)
        await search(page, "7400", *range(5))


async def test_groups_and_metadata_outlast_a_failure():
    stub = formed(5, "caabb")
    async with shown(stub) as page:
        await expect(page.locator(".heading .name")).to_have_text(["a", "b", "c"])
        stub.change(removed=[at(1), at(3)])
        for _ in range(2):
            await expect(page.locator(".heading .name")).to_have_text([re.compile("^Failed"), "a", "b", "c"])
            await page.reload()
        await search(page, "zone=a", 1, 2)
        await tile(page, at(1)).click()
        await text(page, "#facts", "zonea")
        await photograph(page, "removed")
        stub.change(left=[at(4)])
        await page.locator("#changes .left button").click()
        await text(page, "#facts", "zoneb")


async def test_the_header_agrees_with_the_work_panel(monkeypatch):
    stub = formed(3)
    standby = block("backup", kind="singleton", items=1)
    stub.work = {
        at(1): (block("orders", "a", "b"), block("backup", "", kind="singleton", items=1)),
        at(2): (block("orders", "c", "d", "e", "f", hung=True), replace(standby, hung=True)),
    }
    async with shown(stub) as page:
        await header(page, "Work hangs", f"orders: 4 hung on {at(2)}.")
        await expect(page.locator("#blocks li")).to_have_text(
            [
                f"orders 2 of 6 shards run on 1 member 4 hung on {at(2)}",
                f"backup runs on {at(1)} a standby hangs on {at(2)}",
            ]
        )
        await expect(tile(page, at(2))).to_contain_text("backup, standby, hung")
        stub.work = {at(1): (block("orders", "a", unassigned=5),)}
        await header(page, "Work without a worker", "orders: 5 without a worker")
        stub.work = {}
        stub.change()  # members that stay have ended their work on purpose
        await header(page, "Healthy")
        await expect(page.locator("#blocks li")).to_contain_text(["orders ended", "backup ended"])
        stub.change(left=[at(1), at(2)])
        await header(page, "Work without a worker", "backup: without a worker")
        later = work_survey.time.time() + 601
        monkeypatch.setattr(work_survey, "time", type("Clock", (), {"time": lambda: later}))
        await header(page, "Healthy")
        await count(page, "#blocks .problem:not(:empty)", 0)


async def test_a_lost_quorum_takes_one_line_and_leaves_a_phone_to_the_members(monkeypatch):
    stub = formed(5)
    for number in (1, 2, 3):
        stub.alert(at(number), range(10), reason=AlertReason.REFUSED)
    stub.events.append(stub.record.changed(QuorumLost(1)))
    report = await stub.describe() | {"admin": "http://127.0.0.1:7480/", "votes": True}

    async def describe():
        return report

    monkeypatch.setattr(stub, "describe", describe)
    async with shown(stub) as page:
        await text(page, "#brief", f"Missing 3 of 5 voters: {at(1)}, {at(2)}, {at(3)}.")
        await expect(page.locator("#advice")).to_be_hidden()
        await page.set_viewport_size(PHONE)
        assert (await page.locator("#health").bounding_box())["height"] < PHONE["height"] / 5
        await page.get_by_text("Details and remedy").click()
        command = page.locator("#remedy code")
        await expect(command).to_have_text("rapid force-new-cluster --admin http://127.0.0.1:7480/")
        await expect(command).to_be_visible()
        await photograph(page, "unfolded")


async def test_only_a_refused_connection_shows_that_a_member_has_failed(monkeypatch):
    stub = formed(5)
    for number, reason in enumerate((AlertReason.REFUSED, AlertReason.SILENT, AlertReason.REPLACED), 1):
        stub.alert(at(number), range(10), reason=reason)
    async with shown(stub) as page:
        await header(page, "No majority", "1 failed; 2 unreachable")
        await expect(page.locator(".tile.failed .name")).to_have_text([str(at(1))])

        async def assess():
            status = replace(stub.status, view=stub.record.view)
            return Assessment(status, await stub.describe() | {"suspects": []})

        monkeypatch.setattr(stub, "assess", assess)
        await header(page, "No voter answers", "cannot tell")
        await count(page, ".tile.unknown", 1)  # the others but this member are reported


async def test_a_removal_is_explained_in_a_sentence_also_without_a_connection():
    stub = formed(4)
    stub.alert(at(1), range(10), reason=AlertReason.REFUSED)
    stub.change(removed=[at(1)])
    sentence = re.compile(r"Removed as failed in view 2 at [\d:]+, because its host refused connections\.")
    async with shown(stub) as page:
        await tile(page, at(1)).click()
        await contains(page, "#why caption", sentence)
        await page.get_by_role("button", name="close").click()
        await page.route("**/*", lambda route: route.abort())
        await header(page, "No connection")
        await tile(page, at(1)).click()
        await contains(page, "#condition", sentence)


async def test_the_page_asks_again_after_a_refused_token():
    async with shown(formed(1)) as page:
        await header(page, "Healthy")
        await page.route("**/verdict", lambda route: route.fulfill(json={"error": "no"}, status=401))
        await header(page, "Token needed")
        await page.unroute("**/verdict")
        await header(page, "Healthy")
        await expect(page.locator("#login")).to_be_hidden()


async def test_the_history_says_what_an_update_or_an_event_was():
    stub = formed(3)
    paused = {"rapid.exclusive": "off"}
    for metadata in ({"rapid.sender": "sick", **paused}, {}, paused, {"role": "web", **paused}):
        stub.change(updated=[member(1, metadata=metadata)])
    stub.record.changed(OtherClusterFound(at(9), "ab" * 16, 4, False))
    rejoined = [member(0, life=1), stub.record.view.member(at(1)), member(2)]
    stub.record.changed(ViewGap(view_of(Configuration.of(CLUSTER, 8, rejoined, 10)), 2))
    async with shown(stub) as page:
        await expect(page.locator("#changes ul b")).to_have_text(
            ["rejoined after an eviction", "updated", "began to hand off", "recovered", "fell sick", "joined"]
        )
        await contains(page, "#changes", f"Found another cluster: abababab with 4 members, at {at(9)}")
        await photograph(page, "history")


async def test_on_a_phone_the_details_of_a_member_cover_nothing():
    async with shown(formed(12)) as page:
        await page.set_viewport_size(PHONE)
        await tile(page, at(1)).click()
        await expect(page.locator("#member-title")).to_be_in_viewport()
        await page.locator("#changes button").first.click(trial=True)
        details, history = [await page.locator(part).bounding_box() for part in ("#member", "#history")]
        assert details["y"] + details["height"] <= history["y"]


async def test_on_a_phone_each_control_is_large_enough_for_a_finger():
    async with shown(formed(3)) as page:
        await page.set_viewport_size(PHONE)
        await tile(page, at(1)).click()
        boxes = [await page.locator(control).bounding_box() for control in ("#filter", "#key", "#close")]
        await page.route("**/verdict", lambda route: route.fulfill(json={"error": "no"}, status=401))
        await header(page, "Token needed", "RAPID_ADMIN_TOKEN_FILE")
        boxes += [await page.locator(control).bounding_box() for control in ("#token", "#login button")]
        assert min(box["height"] for box in boxes) >= 44
        assert await page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]


@pytest.mark.parametrize("longer", ["orders-50", "orders-5b"])
async def test_a_shard_without_an_owner_is_not_taken_for_one_with_a_longer_name(longer):
    stub = formed(3)
    stub.work = {at(1): (block("orders", "orders-5"),), at(2): (block("orders", longer),)}
    async with shown(stub) as page:
        await contains(page, "#blocks", "orders")
        await search(page, "orders-5", 1)
        del stub.work[at(1)]
        await text(page, "#found", "0 of 3")
        await photograph(page, "no owner")
        stub.work[at(0)] = (block("orders", "orders-5"),)
        await search(page, "orders-5", 0)
        await search(page, "orders-", 0, 2)


async def test_a_search_for_failed_finds_a_removed_member():
    stub = formed(5)
    stub.change(removed=[at(1)])
    stub.alert(at(2), range(10), reason=AlertReason.REFUSED)
    async with shown(stub) as page:
        await search(page, "failed", 1, 2)


async def test_a_present_problem_with_work_precedes_a_member_that_has_flapped(monkeypatch):
    stub = formed(4)
    failure = {"endpoint": str(at(3)), "age": 60.0, "reason": "refused", "observers": [], "planned": False}
    report = await stub.describe() | {"failures": [failure | {"version": version} for version in (1, 2)]}
    monkeypatch.setattr(stub, "describe", AsyncMock(return_value=report))
    async with shown(stub) as page:
        await header(page, "Flapping member")
        stub.work = {at(2): (block("orders", "a", hung=True),)}
        await header(page, "Work hangs", str(at(2)))
        stub.work = {at(2): (block("orders", "a"),)}
        await header(page, "Flapping member")


@pytest.mark.parametrize("has_work", [False, True])
async def test_without_a_connection_the_work_panel_appears_only_if_there_was_work(has_work):
    stub = formed(2)
    grantor = block("rapid.locks:", "", kind="singleton", items=1)
    stub.work = {at(1): (grantor,)} if has_work else {}
    async with shown(stub) as page:
        await header(page, "Healthy")
        await expect(page.locator("#blocks li")).to_have_text(
            [f"grantor of locks runs on {at(1)}"] * has_work
        )
        assert "rapid.locks" not in await page.inner_text("body")
        await page.route("**/*", lambda route: route.abort())
        await page.wait_for_function("() => work.problem && !frame")
        await header(page, "No connection")
        await expect(page.locator("#blocks li")).to_have_text(
            ["Unknown: the member does not answer"] * has_work
        )


@pytest.mark.parametrize(("key", "places"), [("zone", "abcd"), ("topology.kubernetes.io/zone", "aabb")])
async def test_the_page_groups_by_place_rather_than_by_version(key, places):
    stub = Stub()
    stub.change(
        member(n, metadata={"app": str(n % 2), "version": str(n % 2), key: places[n]}) for n in range(4)
    )
    async with shown(stub) as page:
        await expect(page.locator("#key")).to_have_value(key)
