"""Loads what a page's Python blocks define. It needs no Markdown parser, so any test may use it."""

import re
from pathlib import Path
from typing import Any

import rapid

DOCS = Path(__file__).parents[3] / "docs"


def defined_by(page: str, *marks: str, **given: Any) -> dict[str, Any]:
    """Run the blocks that contain one of the marks, in order, with the given names, and return all names."""
    text = next(DOCS.rglob(page)).read_text(encoding="utf-8")
    programs = re.findall(r"^```python\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
    assert all(any(mark in program for program in programs) for mark in marks), f"{page} lacks one of {marks}"
    names: dict[str, Any] = {"__name__": "page", "rapid": rapid, **given}
    for program in programs:
        if any(mark in program for mark in marks):
            exec(compile(program, page, "exec"), names)
    return names
