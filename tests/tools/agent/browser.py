"""Opens pages in Chromium, and waits for what they show."""

import os
import shutil
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.support.waiting import WITHIN

playwright = pytest.importorskip(
    "playwright.async_api", reason="the package playwright, which drives the browser, is not installed"
)
expect = playwright.expect

BROWSER = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
needs_browser = pytest.mark.skipif(BROWSER is None, reason="no chromium, chromium-browser or google-chrome")
DESKTOP, PHONE = {"width": 1280, "height": 800}, {"width": 390, "height": 780}


@asynccontextmanager
async def opened(url, scheme="light", **options):
    """Yield a page in a browser of its own. Errors of its script fail the test."""
    problems = []
    expect.set_options(timeout=WITHIN * 1000)  # a busy machine exceeds the default of 5 s
    async with playwright.async_playwright() as play:
        browser = await play.chromium.launch(executable_path=BROWSER)
        try:
            context = await browser.new_context(viewport=DESKTOP, color_scheme=scheme, **options)
            context.set_default_timeout(WITHIN * 1000)
            context.on("weberror", lambda error: problems.append(str(error.error)))
            context.on("console", lambda said: problems.append(said.text) if said.type == "error" else None)
            page = await context.new_page()
            await page.goto(url)
            yield page
        finally:
            await browser.close()
    assert [one for one in problems if not one.startswith("Failed to load resource")] == []


def tile(page, endpoint):
    return page.locator(f".tile[data-endpoint='{endpoint}']")


async def count(page, selector, expected):
    await expect(page.locator(selector)).to_have_count(expected)


async def text(page, selector, expected):
    await expect(page.locator(selector)).to_have_text(expected)


async def contains(page, selector, expected):
    await expect(page.locator(selector)).to_contain_text(expected)


async def header(page, title, says=""):
    """Wait for a state of the header. Only "Healthy" may be green."""
    colour = "[data-kind=good]" if title == "Healthy" else ":not([data-kind=good])"
    await expect(page.locator(f"#health{colour}:has(#state:text-is('{title}'))")).to_contain_text(says)
    await photograph(page, title)


async def photograph(page, name):
    """Save the page as on a desktop and on a phone, if PAGE_PICTURES names a folder for that."""
    if folder := os.environ.get("PAGE_PICTURES"):
        size = page.viewport_size
        for device, viewport in (("desktop", DESKTOP), ("phone", PHONE)):
            await page.set_viewport_size(viewport)
            await page.screenshot(path=Path(folder, f"{name} {device}.png"))
        await page.set_viewport_size(size)
