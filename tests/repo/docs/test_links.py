"""Links and pictures work in a checkout."""

import re
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from pathlib import Path

import pytest
from markdown_it import MarkdownIt
from markdown_it.token import Token

from .blocks import PAGES, READMES, ROOT

LINKING = [*PAGES, *READMES]


@cache
def parsed(page: Path) -> list[Token]:
    return MarkdownIt("commonmark").parse(page.read_text(encoding="utf-8"))


def targets(page: Path) -> Iterator[str]:
    for token in parsed(page):
        for part in token.children or ():
            if part.type in ("link_open", "image"):
                yield str(part.attrs["href" if part.type == "link_open" else "src"])


@cache
def anchors(page: Path) -> set[str]:
    """The anchors of a page's headings, and those that it sets in HTML."""
    found = set()
    for before, token in pairwise(parsed(page)):
        parts = token.children or ()
        if before.type == "heading_open":
            heading = "".join(part.content for part in parts if part.type in ("text", "code_inline"))
            found.add(re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-"))
        html = "".join(part.content for part in parts if part.type == "html_inline")
        found.update(re.findall(r'<a id="(.+?)">', html))
    return found


def broken(page: Path) -> list[str]:
    found = []
    for target in targets(page):
        name, _, anchor = target.partition("#")
        file = (page.parent / name).resolve() if name else page
        if not target.startswith("https://") and not (
            file.exists() and (not anchor or anchor in anchors(file))
        ):
            found.append(target)
    return found


@pytest.mark.parametrize("page", LINKING, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_lead_to_files_and_headings(page: Path) -> None:
    assert broken(page) == []


def test_the_check_finds_broken_links(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("# A `b.c`\n\n[1](#a-bc) [2](page.md#a-bc) [3](page.md#d) [4](none.md) ![5](none.svg)")
    assert broken(page) == ["page.md#d", "none.md", "none.svg"]


def test_the_check_knows_anchors_in_html_and_links_in_headings(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text('# A [b](page.md)\n\n<a id="c"></a> `<a id="d">` [1](#a-b) [2](#c) [3](#d)')
    assert broken(page) == ["#d"]


def linked_pages(page: Path) -> set[Path]:
    return {(page.parent / target.partition("#")[0]).resolve() for target in targets(page)} & {*PAGES}


def test_links_lead_from_the_readme_to_every_page() -> None:
    reached, new = set[Path](), {ROOT / "README.md"}
    while new:
        reached |= new
        # the changelog's links are history, and no way to find a page
        new = {found for page in new if page.name != "CHANGELOG.md" for found in linked_pages(page)} - reached
    assert {*PAGES} - reached == set()


def test_the_readme_has_at_most_forty_links() -> None:
    assert len(list(targets(ROOT / "README.md"))) <= 40


def test_the_readme_links_to_no_host_but_that_of_the_paper() -> None:
    (paper,) = (target for target in targets(ROOT / "README.md") if "://" in target)
    assert f"url: {paper}\n" in (ROOT / "CITATION.cff").read_text(encoding="utf-8")
