"""MkDocs hooks that add the repository's top-level pages to the site, with the README as its home page."""

import re
from pathlib import Path
from typing import Any

from mkdocs.structure.files import File

ROOT = Path(__file__).parents[2]


def on_files(files: Any, config: Any) -> Any:
    """Add the top-level pages, with their links into docs/ shortened."""
    for page in ROOT.glob("*.md"):
        text = page.read_text(encoding="utf-8").replace("](docs/", "](")
        files.append(File.generated(config, "index.md" if page.stem == "README" else page.name, content=text))
    return files


def on_page_markdown(markdown: str, **_: Any) -> str:
    """Redirect links to the top-level pages."""
    markdown = re.sub(r"\]\(((?:\.\./)*)\.\./([A-Z]+\.md)", r"](\1\2", markdown)
    return re.sub(r"\]\(((?:\.\./)*)README\.md", r"](\1index.md", markdown)
