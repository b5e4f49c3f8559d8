"""The web page of the admin endpoint: one HTML document, assembled from the files of this package."""

from base64 import b64encode
from functools import cache
from hashlib import sha256
from importlib.resources import files


@cache
def page(*, with_placement: bool) -> tuple[str, str]:
    """Return the admin web page as HTML, and a content security policy for its own style and script.

    Args:
        with_placement: Whether the page requests and shows the placement.

    Raises:
        OSError: A program was built from this package without its files.
    """
    document, style, script = (
        (files("rapid._tools.agent") / f"page.{kind}").read_text(encoding="utf-8")
        for kind in ("html", "css", "js")
    )
    if with_placement:
        document = document.replace("<body>", "<body data-placement>")
    document = document.replace("/* page.css */", style).replace("/* page.js */", script)
    policy = (
        "default-src 'none'; base-uri 'none'; form-action 'none'; connect-src 'self'; img-src data:;"
        f" script-src '{_hash(script)}'; style-src '{_hash(style)}'"
    )
    return document, policy


def _hash(text: str) -> str:
    """Return the hash by which a content security policy allows an inline script or style."""
    return f"sha256-{b64encode(sha256(text.encode()).digest()).decode()}"
