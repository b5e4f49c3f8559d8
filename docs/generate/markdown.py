"""Converts docstrings and rows to Markdown."""

import re
import textwrap
from collections.abc import Callable, Iterable, Sequence
from functools import partial

ROLE = re.compile(r":(?:attr|class|data|exc|func|meth|mod):`~?([^`]+)`")
SECTION = re.compile(r"^(Args|Attributes|Raises|Returns|Yields):\n((?:(?: {4}.*)?(?:\n|$))+)", re.MULTILINE)
ENTRY = re.compile(r"^([\w.*]+(?:, [\w.*]+)*): ", re.MULTILINE)


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table with each cell on one line."""
    lines = [" | ".join(" ".join(cell.split()).replace("|", "\\|") for cell in row) for row in (head, *rows)]
    lines.insert(1, " | ".join(["---"] * len(head)))
    return "\n".join(f"| {line} |" for line in lines)


def item(label: str, text: str) -> str:
    """Return a list item whose text may have several paragraphs."""
    return f"- {label}: {textwrap.indent(text, '    ').strip()}"


def docstring(text: str, omit: Callable[[str], bool] = lambda _: False) -> str:
    """Convert a Google-style docstring with reStructuredText markup, without the entries to ``omit``."""
    text = ROLE.sub(r"`\1`", text).replace("``", "`").replace("::\n", ":\n")
    return SECTION.sub(partial(_section, omit=omit), text).strip()


def _section(match: re.Match[str], omit: Callable[[str], bool]) -> str:
    title = "Arguments" if match[1] == "Args" else match[1]
    lead, *parts = ENTRY.split(textwrap.dedent(match[2]))
    entries = zip(parts[::2], parts[1::2], strict=True)
    items = [item(f"`{name}`", text.replace("\n    ", "\n")) for name, text in entries]
    items = [entry for entry in items if not omit(" ".join(entry.split()))]
    if not items and not lead.strip():
        return ""
    return "\n\n".join(filter(None, [f"**{title}**", lead.strip(), "\n".join(items)])) + "\n\n"
