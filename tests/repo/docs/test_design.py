"""The guides to the code quote and name what the code has."""

import re
from importlib import import_module
from operator import attrgetter

from .blocks import ROOT

DESIGN = (ROOT / "docs/internals/design.md").read_text(encoding="utf-8")


def test_the_quoted_transcript_is_the_recorded_one():
    recorded = ROOT / "tests/protocol/clusters/transcripts/crash_in_a_cluster_of_five.txt"
    assert recorded.read_text().partition("\n\n")[2] in DESIGN


def test_the_functions_of_the_papers_sections_exist():
    rows = re.findall(r"^\| (4\.\d) \|.*\|(.*)\| `(.*)\.py` \|$", DESIGN, re.MULTILINE)
    assert {section for section, _, _ in rows} == {"4.1", "4.2", "4.3"}
    for _, names, path in rows:
        for name in re.findall(r"`(.*?)`", names):
            assert callable(attrgetter(name)(import_module(path.replace("/", "."))))


def test_the_map_of_the_code_lists_every_package():
    listed = re.findall(r"`([\w/]+)/`", (ROOT / "rapid/README.md").read_text(encoding="utf-8"))
    package = ROOT / "rapid"
    files = (*package.glob("*/__init__.py"), *package.glob("_*/*/__init__.py"))
    assert {file.parent.relative_to(package).as_posix() for file in files} <= set(listed)
    assert [folder for folder in listed if not (package / folder).is_dir()] == []
