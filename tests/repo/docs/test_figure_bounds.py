"""In a browser, no label or legend of the manual's figures leaves its picture."""

import pytest

from tests.tools.agent.browser import needs_browser, opened

from .blocks import ROOT

pytestmark = [pytest.mark.slow, needs_browser]

FIND_CLIPPED = """source => {
    document.body.innerHTML = source.slice(source.indexOf("<svg"));
    const picture = document.querySelector("svg"), frame = picture.getBoundingClientRect();
    return [...picture.querySelectorAll("text, [id^=legend]")].filter(one => {
        const box = one.getBoundingClientRect();
        const excess = [frame.left - box.left, box.right - frame.right];
        excess.push(frame.top - box.top, box.bottom - frame.bottom);
        return box.width > 0 && Math.max(...excess) > 1;
    }).map(one => one.id || one.textContent);
}"""


async def test_no_label_or_legend_leaves_its_picture():
    figures = {file.name: file.read_text(encoding="utf-8") for file in ROOT.glob("docs/figures/*.svg")}
    figures["planted"] = '<svg width="40" height="40"><text x="30" y="20">too wide</text></svg>'
    async with opened("about:blank") as page:
        clipped = {name: await page.evaluate(FIND_CLIPPED, source) for name, source in figures.items()}
    assert {name: labels for name, labels in clipped.items() if labels} == {"planted": ["too wide"]}
