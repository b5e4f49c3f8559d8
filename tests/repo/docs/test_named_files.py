"""Every module and test that the pages name exists."""

import re
from pathlib import Path

import pytest

from .blocks import PAGES, READMES, ROOT

NAMED = re.compile(r"`((?:rapid|tests|benchmarks|examples|docs|deploy|scripts)/[\w./-]*)(?:::(\w+))?`")


def missing(text: str) -> list[str]:
    """What the text names and is not there."""
    found = []
    for name, test in NAMED.findall(text):
        file = ROOT / name
        if not file.exists():
            found.append(name)
        elif test and not re.search(rf"(?m)^(async )?def {test}\(", file.read_text(encoding="utf-8")):
            found.append(f"{name}::{test}")
    return found


@pytest.mark.parametrize("page", [*PAGES, *READMES], ids=lambda page: str(page.relative_to(ROOT)))
def test_the_modules_and_tests_that_a_page_names_exist(page: Path) -> None:
    assert missing(page.read_text(encoding="utf-8")) == []


def test_the_pages_that_the_sources_name_exist() -> None:
    kinds = (
        "rapid/**/*.py",
        "examples/**/*.py",
        "examples/**/*.md",
        "deploy/**/*.*",
        "Makefile",
        "scripts/*.mk",
    )
    files = [file for kind in kinds for file in ROOT.glob(kind) if file.is_file() and file.suffix != ".pyc"]
    named = {
        (str(file.relative_to(ROOT)), page)
        for file in files
        for page in re.findall(r"(?<![\w/])docs/[\w/-]+\.md", file.read_text(encoding="utf-8"))
    }
    assert named
    assert sorted((file, page) for file, page in named if not (ROOT / page).exists()) == []


def test_the_check_finds_names_that_do_not_exist() -> None:
    text = "`rapid/overlay/rings.py` `rapid/overlay/rungs.py` `tests/repo/docs/test_links.py::test_nothing`"
    assert missing(text) == ["rapid/overlay/rungs.py", "tests/repo/docs/test_links.py::test_nothing"]
