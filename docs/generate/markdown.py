"""Converts docstrings and rows to Markdown."""

import re
import textwrap
from collections.abc import Iterable, Sequence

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


def docstring(text: str) -> str:
    """Convert a Google-style docstring with reStructuredText markup."""
    text = ROLE.sub(r"`\1`", text).replace("``", "`").replace("::\n", ":\n")
    return SECTION.sub(_section, text).strip()


def _section(match: re.Match[str]) -> str:
    title = "Arguments" if match[1] == "Args" else match[1]
    lead, *parts = ENTRY.split(textwrap.dedent(match[2]))
    entries = zip(parts[::2], parts[1::2], strict=True)
    items = [item(f"`{name}`", text.replace("\n    ", "\n")) for name, text in entries]
    return "\n\n".join(filter(None, [f"**{title}**", lead.strip(), "\n".join(items)])) + "\n\n"
