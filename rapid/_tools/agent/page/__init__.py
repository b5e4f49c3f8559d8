"""The web page of the admin endpoint: one HTML document, assembled from the files of this package."""

from base64 import b64encode
from functools import cache
from hashlib import sha256
from importlib.resources import files

SCRIPTS = ("text", "data", "header", "search", "tiles", "details", "panels", "history", "input", "main")
"""The parts of the page's one script, in order."""


@cache
def page(*, with_placement: bool) -> tuple[str, str]:
    """Return the admin web page as HTML, and a content security policy for its own style and script.

    Args:
        with_placement: Whether the page requests and shows the placement.

    Raises:
        OSError: A program was built from this package without its files.
    """
    document, style, *scripts = (
        (files(__name__) / name).read_text(encoding="utf-8")
        for name in ("page.html", "page.css", *(f"{script}.js" for script in SCRIPTS))
    )
    script = "\n".join(scripts)
    if with_placement:
        document = document.replace("<body>", "<body data-placement>")
    document = document.replace("/* page.css */", style).replace("/* script */", script)
    policy = (
        "default-src 'none'; base-uri 'none'; form-action 'none'; connect-src 'self'; img-src data:;"
        f" script-src '{_hash(script)}'; style-src '{_hash(style)}'"
    )
    return document, policy


def _hash(text: str) -> str:
    """Return the hash by which a content security policy allows an inline script or style."""
    return f"sha256-{b64encode(sha256(text.encode()).digest()).decode()}"
