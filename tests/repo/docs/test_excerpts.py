"""The guides that begin with a part of an example show the code that the example's own tests run."""

import pytest

from .blocks import ROOT, python


@pytest.mark.parametrize(
    ("guide", "example"), [("grpc", "grpc_replicas"), ("aiohttp", "cache"), ("changing-list", "scraper")]
)
def test_a_guide_quotes_its_example(guide, example):
    source = (ROOT / f"examples/{example}.py").read_text(encoding="utf-8")
    _imports, _, code = python(ROOT / f"docs/guides/{guide}.md")[0].code.partition("\n\n\n")
    assert code
    assert [part for part in code.split("\n\n") if part.strip() not in source] == []
