"""A reader can check out the commit on which each table was measured."""

import re

import pytest

from benchmarks.paper.documents import MARKED
from tests.support.processes import run_command

from .blocks import ROOT


@pytest.mark.parametrize("page", ["docs/internals/performance.md", "benchmarks/README.md"])
def test_each_caption_names_a_commit_of_this_history(page):
    git = ("git", "-C", ROOT)
    if (
        not (ROOT / ".git").exists()
        or "true" in run_command(*git, "rev-parse", "--is-shallow-repository").stdout
    ):
        pytest.skip("needs a clone with the whole history")
    tables = "".join(match["content"] for match in MARKED.finditer((ROOT / page).read_text(encoding="utf-8")))
    named = {name.rstrip(".") for name in re.findall(r"\b[Cc]ommit ([\w.+]+)", tables)}
    history = {commit[:12] for commit in run_command(*git, "rev-list", "HEAD").stdout.split()}
    assert named or page.startswith("benchmarks")
    assert named - history == set()
