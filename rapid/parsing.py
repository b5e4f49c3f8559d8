"""Parses text as people write it, for arguments, variables and files alike.

Each function accepts the spellings that have one meaning, and raises ValueError for all others. The message
names the cause; the caller adds the source.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address

from rapid.durations import parse_seconds
from rapid.errors import EndpointError
from rapid.overlay.member import Endpoint

_MARKS = (
    # the little-endian mark of UTF-32 begins with that of UTF-16
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_INVISIBLE = "\ufeff\u200b\u2060\x1a"
"""A byte order mark, spaces without a width, and the end-of-file mark of DOS."""
_QUOTES = ('""', "''", "\u201c\u201d", "\u2018\u2019")
_TRUE, _FALSE = ("true", "yes", "on", "1", "t", "y"), ("false", "no", "off", "0", "f", "n")


def decode(data: bytes, *, strict: bool = True) -> str:
    """Return the text of a file, without a byte order mark and with ``\\n`` at the end of each line.

    The encoding is UTF-8, or the one that a byte order mark names. Without ``strict``, invalid UTF-8 becomes
    lone surrogates, so that a comment in another encoding does no harm.
    """
    encoding = next((name for mark, name in _MARKS if data.startswith(mark)), "utf-8")
    if encoding == "utf-8" and data[:2].count(0) == 1 and len(data) % 2 == 0:
        encoding = "utf-16-be" if data[0] == 0 else "utf-16-le"
    try:
        text = data.decode(encoding, "strict" if strict or encoding != "utf-8" else "surrogateescape")
    except UnicodeDecodeError as error:
        line = data[: error.start].count(b"\n") + 1
        raise ValueError(f"line {line}: not {encoding.upper()}; save the file as UTF-8") from None
    return re.sub(r"\r+\n|\r", "\n", text.lstrip("\ufeff").rstrip("\x1a"))


def trim(text: str) -> str:
    """Remove white space and invisible characters from both ends."""
    return text.strip("".join(each for each in set(text) if each.isspace()) + _INVISIBLE)


def unquote(text: str) -> str:
    """Trim the text, and remove quotation marks around all of it, as ``docker --env-file`` leaves them."""
    text = trim(text)
    ends, inner = text[:1] + text[-1:], text[1:-1]
    if len(text) > 1 and ends in _QUOTES and not set(ends) & set(inner):
        return trim(inner)
    return text


def parse_bool(text: str) -> bool:
    """Parse ``true``, ``yes``, ``on``, ``1`` or their opposites, in any letter case."""
    word = unquote(text).lower()
    if word not in _TRUE + _FALSE:
        raise ValueError(f"{text!r}: expected true or false")
    return word in _TRUE


def parse_int(text: str) -> int:
    """Parse a whole number, such as ``3`` or ``3.0``."""
    try:
        return int(re.sub(r"(?<=\d)\.0+$", "", unquote(text)))
    except ValueError:
        raise ValueError(f"{text!r}: expected a whole number") from None


def parse_duration(text: str) -> float:
    """Return the seconds in ``1.5``, ``inf``, or amounts with units such as ``500ms`` and ``1m30s``."""
    return parse_seconds(unquote(text))


def split_list(text: str) -> list[str]:
    """Return the items of a JSON array of strings, or those between commas, semicolons and white space."""
    text = unquote(text)
    items = parse_json(text)
    if isinstance(items, list) and all(isinstance(item, str) for item in items):
        text = " ".join(items)
    return [item for item in map(unquote, re.split(r"[\s,;]+", text)) if item]


def parse_json(text: str) -> object:
    """Return the JSON array or object in the text, with its numbers as they are written; otherwise None."""
    if text.startswith(("[", "{")):
        import json

        with suppress(ValueError, RecursionError):
            return json.loads(text, parse_int=str, parse_float=str)
    return None


def parse_address(text: str, default_port: int | None = None) -> Endpoint:
    """Parse ``HOST:PORT``, or a host alone if there is a ``default_port``. Raises :class:`EndpointError`."""
    text = unquote(text).rstrip(",; ")
    if re.search(r"[\udc80-\udcff]", text):
        raise EndpointError("not UTF-8")
    if re.search(r"[${}<>]", text):
        raise EndpointError(f"invalid address {text!r}: it contains a placeholder that was not replaced")
    if default_port is not None and (":" not in text or _is_address(text.strip("[]"))):
        return Endpoint.checked(text.strip("[]"), default_port)
    return Endpoint.parse(text)


def parse_address_lines(text: str, default_port: int | None = None) -> Iterator[tuple[int, Endpoint]]:
    """Yield each address in a file with the number of its line. ``#`` starts a comment.

    Raises :class:`EndpointError`, which names the line.
    """
    lines = [text] if parse_json(trim(text)) is not None else text.splitlines()
    for number, line in enumerate(lines, start=1):
        try:
            for item in split_list(line.partition("#")[0]):
                yield number, parse_address(item, default_port)
        except EndpointError as error:
            raise EndpointError(f"line {number}: {error}") from None


def normalize_address(endpoint: Endpoint) -> Endpoint:
    """Return the form in which addresses are compared: names in lower case, IPv6 addresses compressed.

    It is for comparisons only. A member's identity is its address as it was written.
    """
    host = endpoint.host
    return Endpoint(str(ip_address(host)) if _is_address(host) else host.lower(), endpoint.port)


def _is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True
