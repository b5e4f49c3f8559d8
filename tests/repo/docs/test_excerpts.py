"""The guides that quote a part of an example show the code that the example's own tests run."""

import pytest

from .blocks import ROOT, python


@pytest.mark.parametrize(
    ("guide", "mark", "example"),
    [
        ("fastapi", "def ask_owner", "web"),
        ("grpc", "FollowingChannel", "grpc_replicas"),
        ("hash-rings", "def divide", "scraper"),
    ],
)
def test_a_guide_quotes_its_example(guide, mark, example):
    source = (ROOT / f"examples/{example}.py").read_text(encoding="utf-8")
    (excerpt,) = (block.code for block in python(ROOT / f"docs/guides/{guide}.md") if mark in block.code)
    _imports, _, code = excerpt.partition("\n\n\n")
    assert code
    assert [part for part in code.split("\n\n") if part.strip() not in source] == []
