"""Escapes text from other members, so that it cannot control a terminal or begin a new line."""

import re


def printable(text: object) -> str:
    """Return the text with an escape such as ``\\x1b`` for each invisible character.

    These are control characters (including line breaks and tabs), separators of lines and paragraphs, unusual
    spaces, marks that change the direction of writing, other invisible characters, and lone surrogates, which
    no encoding accepts.
    """
    shown = str(text)
    if shown.isprintable():
        return shown
    return "".join(character if character.isprintable() else _escape(character) for character in shown)


def quoted(text: str) -> str:
    """Return the text with invisible characters escaped, in quotation marks unless it is a single word."""
    shown = printable(text)
    if shown and " " not in shown and '"' not in shown:
        return shown
    return '"' + shown.replace('"', r"\"") + '"'


def pair(key: str, value: str) -> str:
    """Format a metadata entry as ``key=value``, quoted so that it cannot look like two entries."""
    name = quoted(key)
    if "=" in name and not name.startswith('"'):
        name = f'"{name}"'
    return f"{name}={quoted(value)}"


def natural(text: str) -> str:
    """Return a sort key that puts ``10.0.0.9`` before ``10.0.0.10``."""
    return re.sub(r"[0-9]+", lambda number: number[0].zfill(5), text)


def _escape(character: str) -> str:
    code = ord(character)
    if code > 0xFFFF:
        return f"\\U{code:08x}"
    return f"\\u{code:04x}" if code > 0xFF else f"\\x{code:02x}"
