"""The live page in a real browser: what it shows of a cluster, also by keyboard and to screen readers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal
from unittest.mock import AsyncMock

import pytest

import rapid
from rapid._tools.agent.admin_access import AdminAccess
from rapid.admin import Admin
from rapid.detection.alert import AlertReason, Status
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.messages import JoinCause
from rapid.views.view import Evicted, QuorumLost, RejoinDelayed
from tests.support.waiting import until

from .browser import contains, count, expect, header, needs_browser, opened, photograph, text, tile
from .stub import CLUSTER, Stub, at, block, member
from .test_embedded import join, mounted

if TYPE_CHECKING:
    from playwright.async_api import Page, Route

    from rapid._tools.agent.admin import ReadPlacement

pytestmark = needs_browser


@asynccontextmanager
async def shown(
    stub: Stub, scheme: Literal["light", "dark"] = "light", placement: ReadPlacement | None = None
) -> AsyncIterator[Page]:
    """The page of a stub."""
    async with stub.serving(placement=placement) as where, opened(f"http://{where}/", scheme) as page:
        yield page


@pytest.mark.slow
async def test_members_are_grouped_by_a_metadata_key() -> None:
    stub = Stub()
    stub.change([member(0, metadata={"role": "cache", "note": "<b>bold</b>"})])
    stub.change(member(number, metadata={"role": "web", "zone": f"z{number % 3}"}) for number in range(1, 12))
    async with shown(stub) as page:
        await count(page, ".tile", 12)
        await text(page, "#version", "2")
        await text(page, "#state", "Healthy")
        await text(page, "#self", str(at(0)))
        stub.change(updated=[member(1, metadata={"role": "web", "zone": "z1", "constructor": "a"})])
        await page.select_option("#key", "constructor")
        await expect(page.locator(".heading .name")).to_have_text(["a", "no constructor"])
        # metadata is shown as text, whatever it looks like
        await expect(tile(page, at(0)).locator(".more")).to_contain_text("note=<b>bold</b>")
        await page.select_option("#key", "zone")
        await expect(page.locator(".heading .name")).to_have_text(["no zone", "z0", "z1", "z2"])
        await page.reload()
        await count(page, "[role=group][aria-label^='zone']", 4)
        assert stub.record.view is not None
        leader = stub.record.view.leader()
        assert leader is not None
        await expect(tile(page, leader.endpoint).locator(".mark")).to_contain_text("★")
        await expect(tile(page, at(0)).locator(".mark")).to_contain_text("●")
        await page.fill("#filter", "z1")
        await text(page, "#found", "4 of 12")


@pytest.mark.first_case
@pytest.mark.parametrize("size", [3, 20])
async def test_a_tile_shows_all_of_its_metadata(size: int) -> None:
    stub = Stub()
    metadata = {"role": "cache", "url": "http://cache-0.cache.shop.svc.cluster.local:8080", "zone": "west"}
    stub.change(member(number, metadata=metadata) for number in range(size))
    async with shown(stub) as page:
        await contains(page, f".tile[data-endpoint='{at(1)}'] .more", metadata["url"])
        assert await page.evaluate("""[...document.querySelectorAll(".tile .more")].every(
            line => line.scrollWidth <= line.clientWidth && line.scrollHeight <= line.clientHeight)""")


@pytest.mark.slow
async def test_reports_are_shown_as_they_arrive() -> None:
    stub = Stub()
    stub.change(member(number) for number in range(20))
    async with shown(stub) as page:
        await count(page, ".tile", 20)
        assert stub.configuration is not None
        observers = stub.configuration.observers(at(7))
        total = len(set(observers))
        stub.alert(at(7), range(4), reason=AlertReason.SILENT)
        report = f"#alerts li[data-subject='{at(7)}']"
        await contains(page, report, f"by {len(set(observers[:4]))} of {total} observers (silent)")
        stub.alert(at(7), [4], reason=AlertReason.REFUSED)
        await contains(page, report, f"by {len(set(observers[:5]))} of {total} observers (silent, refused)")
        await count(page, ".tile.reported", 1)
        stub.change(removed=[at(7)])
        await text(page, "#alerts li", "None: no observer reports a member.")
        await count(page, ".tile.reported", 0)
        stub.alert(at(5), range(10), Status.LEAVING)
        await contains(page, "#alerts li", "(leaving)")
        await count(page, ".tile.reported", 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "voters", "dead", "state"),
    [(3, 3, [1], "Healthy"), (3, 3, [1, 2], "No majority"), (2, 2, [1], "No majority"),
     (5, 3, [2, 3, 4], "Healthy"), (7, 3, [1, 2], "No majority")],
)  # fmt: skip
async def test_a_removal_is_promised_only_with_a_majority(
    size: int, voters: int, dead: list[int], state: str
) -> None:
    stub = Stub()
    stub.change(member(number, votes=number < voters) for number in range(size))
    async with shown(stub) as page:
        await count(page, ".tile", size)
        for number in dead:
            stub.alert(at(number), range(10), reason=AlertReason.REFUSED)
        await header(
            page, state, f"{len(dead)} failed" if state == "Healthy" else f"{len(dead)} of {voters} voters"
        )


@pytest.mark.slow
async def test_the_history_says_who_joined_left_and_failed() -> None:
    stub = Stub()
    stub.change(member(number) for number in range(12))
    async with shown(stub) as page:
        await contains(page, "#changes li[data-version='1'] .joined", "and 8 more")
        await page.get_by_role("button", name="and 8 more").click()
        await count(page, "#changes li[data-version='1'] .joined button", 12)
        stub.change([member(7, life=1)], removed=[at(4)], left=[at(3)])
        line = "#changes li[data-version='2']"
        await text(page, f"{line} .joined", f"joined {at(7)}")
        await text(page, f"{line} .failed", f"failed {at(4)}")
        await text(page, f"{line} .left", f"left {at(3)}")
        at_time = await page.locator(f"{line} time").get_attribute("datetime")
        assert datetime.fromisoformat(at_time or "").timestamp() == pytest.approx(
            stub.record.changes[-1]["t"], abs=0.01
        )
        # screen readers announce the same
        await text(page, "#news", f"View 2: {at(7)} joined; {at(4)} failed; {at(3)} left.")


@pytest.mark.slow
async def test_who_votes_is_shown_where_not_all_do() -> None:
    stub = Stub()
    stub.change(member(number) for number in range(4))
    async with shown(stub) as page:
        await text(page, "#summary", "4 members in view 1.")
        await expect(tile(page, at(1))).not_to_contain_text("voter")
        stub.alert(at(2), range(10), Status.UPDATED)
        stub.change(updated=[member(2, votes=False, metadata={"role": "web"})])
        await text(page, "#summary", "4 members in view 2; 3 voters.")
        await text(page, "#changes li[data-version='2'] .updated", f"updated {at(2)}")
        await contains(page, f".tile[data-endpoint='{at(1)}']", "voter")
        await expect(tile(page, at(2))).not_to_contain_text("voter")
        await tile(page, at(2)).click()
        await contains(page, "#facts", "votesno")
        stub.alert(at(2), range(10), Status.UPDATED)
        await count(page, ".tile.reported", 0)


@pytest.mark.slow
async def test_why_is_one_click_away() -> None:
    stub = Stub()
    stub.change(member(number) for number in range(20))
    stub.alert(at(4), range(10), reason=AlertReason.SILENT)
    stub.change(removed=[at(4)])
    stub.alert(at(7), range(3), reason=AlertReason.REFUSED)
    async with shown(stub) as page:
        # from the history, from a report, and from the member
        await page.locator(f"#changes .failed button[data-endpoint='{at(4)}']").click()
        await contains(page, "#why caption", "Removed as failed in view 2")
        await contains(page, "#why caption", "because it did not answer probes")
        await count(page, "#why tbody tr", 10)
        await page.get_by_role("button", name="close").click()
        await page.locator(f"#alerts button[data-endpoint='{at(7)}']").click()
        await text(page, "#why caption", "Reported now")
        await contains(page, "#why tbody tr:first-child", "its host refused connections")
        stub.alert(at(7), [3], reason=AlertReason.SILENT)
        await count(page, "#why tbody tr", 4)
        await tile(page, at(4)).click()
        await contains(page, "#why caption", "Removed as failed in view 2")


@pytest.mark.slow
async def test_a_member_is_selected_by_keyboard() -> None:
    stub = Stub()
    stub.change(member(number) for number in range(30))
    assert stub.configuration is not None
    async with shown(stub) as page:
        await count(page, ".tile", 30)
        await page.focus("#filter")
        await page.keyboard.press("Tab")
        await expect(tile(page, at(0))).to_be_focused()
        await contains(page, "#tip", str(at(0)))
        for key in ("End", "Home", "ArrowDown", "ArrowUp", "ArrowRight", "ArrowRight"):
            await page.keyboard.press(key)
        await expect(tile(page, at(2))).to_be_focused()
        await page.keyboard.press("Enter")
        await text(page, "#member-title", str(at(2)))
        await expect(tile(page, at(2))).to_have_attribute("aria-selected", "true")
        observers = {str(observer) for observer in stub.configuration.observers(at(2))}
        subjects = {str(subject) for subject in stub.configuration.subjects(at(2))}
        assert set(await page.locator("#observers li").all_text_contents()) == observers
        assert set(await page.locator("#subjects li").all_text_contents()) == subjects
        await count(page, ".tile.observer", len(observers))
        # the focus stays where it is while others come and go
        stub.change([member(31)], removed=[at(1)])
        await text(page, "#version", "2")
        await count(page, ".tile", 31)
        await expect(tile(page, at(2))).to_be_focused()
        await page.keyboard.press("Escape")
        await expect(page.locator("#member")).to_be_hidden()
        await expect(tile(page, at(2))).to_be_focused()


async def test_every_failed_member_is_marked() -> None:
    """Also one whose observers have all failed with it, so that nobody reports it."""
    stub = Stub()
    stub.change(member(number) for number in range(40))
    configuration = stub.configuration
    assert configuration is not None
    number = next(number for number in range(1, 40) if at(0) not in configuration.observers(at(number)))
    unreported = at(number)
    failed = {unreported, *configuration.observers(unreported)}
    async with shown(stub) as page:
        await count(page, ".tile", 40)
        for endpoint in failed - {unreported}:
            observers = configuration.observers(endpoint)
            rings = [ring for ring in range(10) if observers[ring] not in failed]
            stub.alert(endpoint, rings, reason=AlertReason.REFUSED)
        await count(page, ".tile.failed", len(failed) - 1)
        await expect(tile(page, unreported)).to_have_class("tile unreachable")
        stub.change(removed=failed)
        # they are still there after their removal, until they return
        await contains(page, "[role=group]:first-child .heading", "Failed and removed")
        await count(page, ".tile.failed", len(failed))
        stub.change([member(number, life=1)])
        await count(page, ".tile.failed", len(failed) - 1)


@pytest.mark.slow
async def test_where_each_shard_is_and_why_it_moved() -> None:
    stub = Stub()
    stub.change(member(number) for number in range(3))
    answer: dict[str, Any] = {"cluster_id": None, "version": None, "members": {}, "unplaced": [], "moves": []}
    async with shown(stub, placement=lambda: answer) as page:
        await text(page, "#placed", "View 1 is not placed yet.")
        held = {str(at(0)): [f"s{number}" for number in range(12)], str(at(1)): ["<b>", "t1"]}
        move = {
            "item": "t1",
            "before": str(at(2)),
            "after": str(at(1)),
            "reason": "staying would violate zones",
        }
        answer |= {"cluster_id": str(CLUSTER), "version": 1, "members": held, "moves": [move]}
        # the page asks again until the view is placed
        await text(page, "#placed", "1 move for view 1.")
        await text(page, "#moves li", f"t1{at(2)} → {at(1)}staying would violate zones")
        await text(page, f".tile[data-endpoint='{at(1)}'] .held", "<b>, t1")
        await text(page, f".tile[data-endpoint='{at(0)}'] .held", "s0, s1, s2, s3, s4, s5, s6, s7 and 4 more")
        await photograph(page, "placement")
        await page.fill("#filter", "s11")
        await text(page, "#found", "1 of 3")
        await text(page, ".held", "s11 and 11 more")
        await tile(page, at(0)).click()
        await contains(page, "#facts", ", ".join(held[str(at(0))]))
        stub.change(removed=[at(2)])
        await text(page, "#placed", "1 move for view 1. View 2 is not placed yet.")


@pytest.mark.slow
async def test_without_a_placement_nothing_of_it_is_shown() -> None:
    stub = Stub()
    stub.change([member(0)])
    async with shown(stub) as page:
        await count(page, ".tile", 1)
        await expect(page.locator("#placement")).to_be_hidden()
        await count(page, ".held", 0)


@pytest.mark.slow
async def test_a_refused_question_is_repeated() -> None:
    stub = Stub()
    stub.change([member(0)])
    async with shown(stub) as page:
        await count(page, ".tile", 1)
        await page.route("**/view", lambda route: route.fulfill(json={"error": "too busy"}, status=503))
        stub.change([member(1)])
        await header(page, "No connection", "Too busy.")
        await page.unroute("**/view")
        await count(page, ".tile", 2)


@pytest.mark.slow
async def test_the_health_is_told_in_words_with_what_to_do() -> None:
    stub = Stub()
    healthy, stub.status = stub.status, rapid.MemberStatus(rapid.MemberState.JOINING, None)
    async with shown(stub) as page:
        await text(page, "#state", "Waiting for members")
        await contains(page, "#advice", "joining")
        stub.change([member(0)])
        stub.status = healthy
        await text(page, "#state", "Healthy")
        await count(page, "#changes > li", 1)
        stub.events.append(stub.record.changed(QuorumLost(1)))
        await text(page, "#state", "Quorum lost")
        await contains(page, "#remedy", "force-new-cluster")
        stub.events.append(stub.record.changed(Evicted(str(CLUSTER), 2, rejoining=True)))
        stub.events.append(stub.record.changed(RejoinDelayed(3.0, "no seed answers")))
        await header(page, "Rejoining")
        await contains(page, "#changes", "no seed answers")


@pytest.mark.slow
@pytest.mark.each_value
@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("size", [5, 20, 100])
async def test_the_page_is_accessible(scheme: Literal["light", "dark"], size: int) -> None:
    axe = pytest.importorskip(
        "axe_playwright_python.async_playwright", reason="the package axe-playwright-python is not installed"
    )
    stub = Stub()
    stub.change(member(number, metadata={"zone": f"z{number % 9}"}) for number in range(size))
    stub.change(removed=[at(1)])
    stub.alert(at(2), range(10))
    stub.alert(at(3), range(1))
    move = {"item": "a", "before": str(at(1)), "after": str(at(2)), "reason": "its member is gone"}
    placement = {
        "cluster_id": str(CLUSTER),
        "version": 2,
        "members": {str(at(2)): ["a"]},
        "unplaced": [],
        "moves": [move],
    }
    async with shown(stub, scheme, lambda: placement) as page:
        await page.emulate_media(reduced_motion="reduce")
        await count(page, ".tile", size)
        for selects in (False, True):
            if selects:
                await tile(page, at(3)).click()
                await count(page, "#why table", 1)
            found = (await axe.Axe().run(page)).response["violations"]
            serious = [one for one in found if one["impact"] in ("serious", "critical")]
            assert [(one["id"], [node["html"] for node in one["nodes"]]) for one in serious] == []


@pytest.mark.slow
async def test_the_page_follows_the_dark_mode() -> None:
    stub = Stub()
    stub.change([member(0)])
    async with shown(stub, "dark") as page:
        ground = "getComputedStyle(document.body).backgroundColor"
        dark = await page.evaluate(ground)
        await page.emulate_media(color_scheme="light")
        light = await page.evaluate(ground)
        assert sum(map(int, dark[4:-1].split(","))) < 150 < 600 < sum(map(int, light[4:-1].split(",")))


@pytest.mark.slow
async def test_five_hundred_members() -> None:
    stub = Stub()
    stub.change(member(number, metadata={"zone": f"z{number % 3}", "role": "cache"}) for number in range(500))
    async with shown(stub) as page:
        await count(page, ".tile", 500)
        for number in range(100, 125):
            stub.alert(at(number), range(10), reason=AlertReason.REFUSED)
        await count(page, "#alerts li", 25)
        await count(page, ".tile.failed", 25)
        await tile(page, at(300)).click()
        await expect(page.locator(".tile").last).to_be_in_viewport()
        await photograph(page, "500")
        await page.fill("#filter", str(at(321)))
        await contains(page, ".tile .name", str(at(321)))
        await page.fill("#filter", "")
        stub.change(removed=[at(number) for number in range(100, 125)])
        await text(page, "#size", "475")
        # only the newest of many views is drawn, and the history has all
        for number in range(100, 125):
            stub.change([member(number, life=1)])
        await text(page, "#version", "27")
        await count(page, ".tile", 500)
        await count(page, "#changes > li", 27)


LINES = """names => names.map(name => {
    const text = document.createRange();
    text.selectNodeContents(name);
    const lines = [...text.getClientRects()], box = name.getBoundingClientRect();
    return lines.every(line => line.right <= box.right + 1) ? lines.length : "cut off";
})"""


@pytest.mark.slow
async def test_the_page_loads_calmly_and_addresses_are_readable() -> None:
    def members(form: str, count: int) -> list[Member]:
        marked = {"role": "cache", "rapid.exclusive": "no"}
        return [
            replace(member(n, metadata=marked), endpoint=Endpoint.parse(form.format(n))) for n in range(count)
        ]

    stub = Stub()
    stub.change([member(99)])
    async with shown(stub) as page:
        held: asyncio.Queue[Route] = asyncio.Queue()
        await page.route("**/verdict", held.put, times=1)
        await page.reload()
        request = await held.get()
        await page.evaluate("draw()")
        assert await page.inner_text("#state") in ("Connecting", "No connection")
        await request.continue_()
        await text(page, "#state", "Healthy")
        for form, size, most_lines in [
            ("127.0.0.1:3340{}", 5, 1),
            ("192.168.100.1{:02}:47400", 20, 1),
            ("rapid-{}.rapid-peers.default.svc.cluster.local:7400", 3, 2),
        ]:
            assert stub.record.view is not None
            old = [each.endpoint for each in stub.record.view.members]
            stub.change(members(form, size), left=old)
            await count(page, ".tile", size)
            assert set(await page.locator(".tile .name").evaluate_all(LINES)) <= set(range(1, most_lines + 1))
        assert "rapid.exclusive" not in await page.inner_text("body")
        await expect(page.locator("#key option")).to_have_text(["nothing", "role"])


@pytest.mark.slow
async def test_the_page_shows_who_holds_locks_and_who_waits() -> None:
    stub = Stub()
    stub.change(map(member, range(3)))
    stub.work = {
        at(1): (block("users", "<b>ann</b>", kind="locks"),),
        at(2): (block("users", kind="locks", owned=2),),
    }
    async with shown(stub) as page:
        await expect(tile(page, at(1)).locator(".runs")).to_have_text(["users: <b>ann</b>"])
        await text(page, "#blocks li", f"users 1 held on {at(1)}, 2 waiting on {at(2)}")


@pytest.mark.slow
async def test_the_page_shows_which_member_owns_which_work() -> None:
    stub = Stub()
    stub.change(map(member, range(4)))
    stub.work = {
        at(1): (block("tenants", "t10", "<b>t9</b>"), block("backup", "", kind="singleton", items=1)),
        at(2): (block("tenants", "t3", owned=2, failing=1, unassigned=2), block("backup", kind="singleton")),
        at(3): None,
    }
    async with shown(stub) as page:
        await expect(tile(page, at(1)).locator(".runs")).to_have_text(["tenants: <b>t9</b>, t10", "backup"])
        await expect(tile(page, at(2)).locator(".runs")).to_have_text(["tenants: t3, 1 failing"])
        await expect(page.locator("#blocks li")).to_have_text(
            [
                "tenants 3 of 6 shards run on 2 members 2 without a worker, 1 failing",
                f"backup runs on {at(1)}",
                "No answer from 1 member",
            ]
        )
        await text(page, "#key", "nothing")
        await page.fill("#filter", "t10")
        await text(page, "#found", "1 of 4, no answer from 1")
        stub.work = {}
        stub.change(left=[at(1), at(2), at(3)])
        await expect(page.locator("#blocks .problem")).to_have_text(["without a worker"] * 2)
        await page.reload()
        await expect(page.locator("#blocks b")).to_have_text(["tenants", "backup"])
        stub.work = {at(0): (block("tenants", "t1"),)}
        stub.change()
        await expect(page.locator("#blocks li")).to_contain_text(["1 of 6 shards", "backup without a worker"])
        stub.status = replace(stub.status, reason="cluster ab outranks this one", outranked_by="ab")
        await header(page, "Second cluster", "cluster ab outranks this one.")


LEFT_OF = """([selector, word]) => {
    const text = document.querySelector(selector).firstChild, range = new Range();
    range.setStart(text, text.data.indexOf(word));
    range.setEnd(text, text.data.indexOf(word) + 1);
    return range.getBoundingClientRect().left;
}"""
FITS = "[document.body, byId('members'), byId('grid')].every(one => one.scrollWidth <= one.clientWidth)"


@pytest.mark.slow
async def test_long_text_direction_marks_and_ticks_displace_nothing() -> None:
    stub = Stub()
    metadata = {"a" * 300: "b" * 3000} | {f"key{number}": "value" for number in range(80)}
    stub.change(
        [member(0), member(1, metadata=metadata), member(2, metadata={"a": "\u2069\u202e1", "x": "y"})]
    )
    stub.work = {at(2): (block("\u202ename", "p", "q"), block("other", "r"))}
    for _ in range(600):
        stub.change()
    async with shown(stub) as page:
        rows = page.locator("#changes > li")
        await expect(rows).to_contain_text(["to 601 3 membersNo member changed", "View 1"])
        await count(page, "#changes > li", 2)
        await count(page, "#blocks li", 2)
        here = f".tile[data-endpoint='{at(2)}']"
        for selector, first, second in ((f"{here} .runs", "p", "q"), (f"{here} .more", "x", "y")):
            assert await page.evaluate(LEFT_OF, [selector, first]) < await page.evaluate(
                LEFT_OF, [selector, second]
            )
        before = await page.locator("#work").bounding_box()
        await tile(page, at(1)).click()
        await contains(page, "#facts", "key79")
        # in one step of the page, which replaces this element whenever it draws
        assert await page.evaluate("document.querySelector('#facts dd').getBoundingClientRect().width") > 150
        assert (await page.locator("#work").bounding_box())["height"] > before["height"] - 2
        assert await page.evaluate(FITS)


async def test_the_page_of_an_application_works_under_a_prefix_and_keeps_markup_as_text() -> None:
    markup = "<img src=x onerror=alert(1)><b>"

    async def idle(*_: object) -> None:
        await asyncio.Event().wait()

    async with AsyncExitStack() as stack:
        a = await join(stack, metadata={markup: markup})
        await stack.enter_async_context(rapid.shards(a, [markup], idle, name=markup))
        url = await stack.enter_async_context(mounted(Admin(a, token="s3cr3t")))
        page = await stack.enter_async_context(opened(url))  # without the slash at its end
        requested: list[str] = []
        page.on("request", lambda request: requested.append(request.url))
        for state, typed in (("Token needed", "wrong"), ("Wrong token", "s3cr3t")):
            await text(page, "#state", state)
            await count(page, ".tile", 0)
            await page.get_by_label("admin token").fill(typed)
            await page.keyboard.press("Enter")
        await text(page, "#state", "Healthy")
        await page.reload()
        await text(page, "#state", "Healthy")
        assert await page.locator("#login").is_hidden()
        assert not [one for one in (page.url, *requested) if "s3cr3t" in one]
        requested.clear()
        await expect(tile(page, a.endpoint)).to_contain_text(f"{markup}={markup}")
        await expect(tile(page, a.endpoint)).to_contain_text(f"{markup}: {markup}")
        b, c = await join(stack, a), await join(stack, a)
        await count(page, ".tile", 3)
        await c.close()
        await until(lambda: a.view.size == b.view.size == 2)
        await count(page, ".tile.failed", 1)
        await tile(page, c.endpoint).click()
        await contains(page, "#why", "because its host refused connections")
        assert await page.locator("img, .tile b:has(img)").count() == 0
        assert all(one.startswith(f"{url}/") for one in requested)


async def test_a_member_without_a_token_says_how_to_get_access() -> None:
    async with Stub().serving(AdminAccess(loopback=False)) as where, opened(f"http://{where}/") as page:
        await header(page, "No access", "RAPID_ADMIN_TOKEN")


@pytest.mark.slow
async def test_a_broken_link_and_blocked_work_are_shown() -> None:
    stub = Stub()
    stub.change(member(number) for number in range(3))
    stub.status = replace(stub.status, unreachable=(at(1),))
    async with shown(stub) as page:
        await header(page, "Broken link", f"cannot connect to {at(1)}")
        stub.status = replace(stub.status, work_blocked=True, reason="no lock is granted here")
        await header(page, "Work stopped", "no lock is granted here")


@pytest.mark.slow
async def test_selected_text_outlasts_changes_around_it() -> None:
    stub = Stub()
    stub.change(member(number) for number in range(3))
    async with shown(stub) as page:
        await tile(page, at(1)).click()
        await page.locator("#facts dd").first.dblclick()
        stub.work = {at(1): (block("tenants", "t1"),)}
        stub.change([member(3)])
        await contains(page, "#facts", "tenants: t1")
        await count(page, ".tile", 4)
        assert (await page.evaluate("getSelection().toString()")).strip() == str(member(1).node_id)


@pytest.mark.slow
async def test_the_header_names_the_rarer_problems(monkeypatch: pytest.MonkeyPatch) -> None:
    stub = Stub()
    stub.change([member(0)])
    healthy, peer = await stub.describe(), str(at(1))
    work = {"kind": "shards", "name": "orders", "unassigned": 0, "failing": 0}
    lock = {"block": "", "name": "invoice", "seconds": 99, "limit": 1}
    failure = {"endpoint": peer, "age": 1, "reason": "refused", "planned": False}
    refusal = {"endpoint": peer, "age": 1, "reason": "k differs", "observer": None, "source": None}
    refusal["cause"] = JoinCause.of_setting("k").name
    states = {
        "Leaving": {"state": "leaving"},
        "Merging": {"state": "merging"},
        "Not ready": {"ready": False},
        "Network degraded": {"network_degraded": True},
        "Wrong address": {"loopback_problem": "it listens on loopback"},
        "TLS differs": {"tls_mismatches": [{"endpoint": peer, "reason": "the secrets differ"}]},
        "Certificates rejected": {"certificates_rejected": "the file is empty"},
        "Work fails": {"work": [work | {"failing": 1}]},
        "Work without a worker": {"work": [work | {"unassigned": 1}]},
        "Stuck lock": {"locks_held": [lock], "locks_awaited": [lock]},
        "Flapping member": {"failures": [failure | {"version": version} for version in (2, 4)]},
        "Joiner refused": {"refused_joiners": [refusal]},
        "Healthy": {},
    }
    async with shown(stub) as page:
        for title, changes in states.items():
            monkeypatch.setattr(stub, "describe", AsyncMock(return_value=healthy | changes))
            await header(page, title)
