"""The pictures of the agent's live page, at 20 and 500 members, and with a placement.

python -m docs.figures.page              write them beside this file (needs chromium, playwright and pillow)
"""

import asyncio
import io
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from PIL import Image
from playwright.async_api import async_playwright

from rapid._base.system.unix import os
from rapid.detection.alert import AlertReason
from rapid.overlay.member import Member
from tests.tools.agent.stub import CLUSTER, Stub, at, member

if TYPE_CHECKING:
    from playwright.async_api import Browser

    from rapid._tools.agent.admin import ReadPlacement

HERE = Path(__file__).parent
NOW = datetime(2026, 3, 2, 14, 12, 30, tzinfo=UTC).timestamp()
SIZE = (1280, 800)


def main() -> None:
    """Write all of them."""
    with ago(0):
        asyncio.run(_write_all(HERE))


async def _write_all(directory: Path) -> None:
    async with async_playwright() as play:
        browser = await play.chromium.launch(
            executable_path=shutil.which("chromium") or shutil.which("google-chrome"),
            args=["--no-sandbox"] if os.geteuid() == 0 else [],  # chromium has no sandbox for root
        )
        await _write(browser, twenty(), directory / "page-20.png", key="zone", selected=str(at(6)), dark=True)
        await _write(browser, five_hundred(), directory / "page-500.png", key="zone")
        await _write(browser, five(), directory / "page-placement.png", key="role", placement=twelve_shards)
        await browser.close()


async def _write(
    browser: Browser,
    stub: Stub,
    path: Path,
    *,
    key: str,
    selected: str | None = None,
    dark: bool = False,
    placement: ReadPlacement | None = None,
) -> None:
    """A picture of the page that shows this cluster, coloured by a key, with one member selected."""
    context = await browser.new_context(
        viewport={"width": SIZE[0], "height": SIZE[1]},
        color_scheme="dark" if dark else "light",
        reduced_motion="reduce",
        timezone_id="UTC",
        bypass_csp=True,  # playwright adds a style while it takes a picture
    )
    async with stub.serving(placement=placement) as where:
        page = await context.new_page()
        await page.clock.set_fixed_time(datetime.fromtimestamp(NOW, UTC))
        await page.goto(f"http://{where}/?key={key}")
        await page.locator("#changes li").first.wait_for()
        if selected is not None:
            await page.locator(f".tile[data-endpoint='{selected}']").click()
            await page.locator("#why table").first.wait_for()
            await page.mouse.move(1, 1)
        picture = await page.screenshot()
        await context.close()
    image = Image.open(io.BytesIO(picture)).convert("RGB")
    # this method keeps the colours of small areas
    image.quantize(256, Image.Quantize.MAXCOVERAGE, dither=Image.Dither.NONE).save(path, optimize=True)


@contextmanager
def ago(minutes: float) -> Iterator[None]:
    """What happens within happened so long before the picture."""
    with patch("time.time", return_value=NOW - 60 * minutes):
        yield


def five() -> Stub:
    """Five members, none of them in trouble."""
    stub = Stub()
    roles = ["database", "database", "database", "gateway", "gateway"]
    members = [member(number, metadata={"role": role}) for number, role in enumerate(roles)]
    with ago(93):
        stub.change(members[:3])
    with ago(92.5):
        stub.change(members[3:])
    with ago(41):
        stub.change(left=[at(4)])
    with ago(40):
        stub.change([member(4, 1, {"role": "gateway"})])
    return stub


def twelve_shards() -> dict[str, Any]:
    """A placement on the five members, of which the last has just come back."""
    names = [f"{tenant}{number}" for tenant in "abc" for number in range(4)]
    members = {str(at(number)): names[number::5] for number in range(5)}
    reasons = ["it improves balance", "staying would violate zones"]
    moves = [
        {"item": item, "before": str(at(number)), "after": str(at(4)), "reason": reason}
        for number, (item, reason) in enumerate(zip(members[str(at(4))], reasons, strict=True))
    ]
    return {"cluster_id": str(CLUSTER), "version": 4, "members": members, "unplaced": [], "moves": moves}


def twenty() -> Stub:
    """Twenty members in three zones; one has failed and another is reported."""
    stub = Stub()
    members = _members(21, ("eu-1", "eu-2", "eu-3"))
    with ago(180):
        stub.change(members[:12])
    with ago(179):
        stub.change(members[12:])
    with ago(4.2):
        stub.alert(at(13), range(10), reason=AlertReason.SILENT)
    with ago(4.19):
        stub.change(removed=[at(13)])
    with ago(0.02):
        stub.alert(at(6), range(6), reason=AlertReason.REFUSED)
    return stub


def five_hundred() -> Stub:
    """Five hundred members, of which a rack has just failed."""
    stub = Stub()
    members = _members(500, ("eu-1", "eu-2", "us-1", "us-2"))
    with ago(600):
        stub.change(members[:300])
    with ago(599):
        stub.change(members[300:])
    with ago(55):
        stub.change(left=[at(number) for number in range(40, 44)])
    with ago(54):
        stub.change(member(number, 1, members[number].metadata) for number in range(40, 44))
    with ago(6):
        stub.change(removed=[at(77), at(310)])
    with ago(0.01):
        for number in range(200, 232, 4):
            stub.alert(at(number), range(10), reason=AlertReason.SILENT)
        stub.alert(at(351), range(3), reason=AlertReason.UNHEALTHY)
    return stub


def _members(count: int, zones: Iterable[str]) -> list[Member]:
    names = list(zones)
    return [
        member(
            number,
            metadata={"role": "worker" if number % 5 else "gateway", "zone": names[number % len(names)]},
        )
        for number in range(count)
    ]


if __name__ == "__main__":
    main()
