"""Parses text as people write it, for arguments, variables and files alike.

Each function accepts the spellings that have one meaning, and raises ValueError for all others. The message
names the cause; the caller adds the source.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_address

from rapid.durations import parse_seconds
from rapid.errors import EndpointError
from rapid.overlay.member import ADDRESSES_CACHED, Endpoint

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
_QUOTE = "\"'`\u201c\u201d\u2018\u2019"
_ITEM = rf"[\[(]*[{_QUOTE}]?(\[[^\[\]:]*:[^\[\]]*\]:\d+|[^\[\](){_QUOTE}]*)[{_QUOTE}]?[\])]*"
"""An item with the brackets and quotation marks of a list around it. Those of ``[::1]:7400`` belong to it."""
_DECORATION = r"\s*((```|~~~)\w*|//.*|---|\.\.\.)\s*$|(\s*[-*](?=\s|$))+"
"""A pattern for Markdown fences, JSON comments, YAML document markers and list bullets, which are skipped."""
_NO_ADDRESS = {"null", "none", "nil", "<none>", "<nil>", "<pending>", "n/a", "-", "~"}
"""The placeholders that tools print for an instance that has no address yet."""
_HEADER = r"(?i:ips?|address(es)?|(host)?names?)|HOSTS?|\w*IpAddress|[A-Z_-]+[_-](IP|ADDRESS)"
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


def duration(text: str) -> float:
    """Parse a duration as the ``type`` of an argparse option, which hides the cause of a ValueError."""
    from argparse import ArgumentTypeError

    try:
        return parse_duration(text)
    except ValueError as problem:
        raise ArgumentTypeError(str(problem)) from None


def split_list(text: str) -> list[str]:
    """Return the items between commas, semicolons and white space.

    Lists may be written as JSON, Python or Go print them, also nested.
    """
    text = unquote(text)
    if isinstance(array := parse_json(text), list) and all(isinstance(item, str) for item in array):
        text = " ".join(array)
    elif not _is_balanced(text):
        return [text]  # for the caller to refuse: a list that was cut off must not count
    return _split_items(text)


def _split_items(text: str) -> list[str]:
    items = (unquote(part) for part in re.split(r"[\s,;]+", text))
    bare = (found[1] if (found := re.fullmatch(_ITEM, item)) else item for item in items)
    return [item for item in bare if item]


def _is_balanced(text: str) -> bool:
    return len(text.replace("[", "")) == len(text.replace("]", ""))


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
    if default_port is not None and (":" not in text or parse_ip(text.strip("[]"))):
        return Endpoint.checked(text.strip("[]"), default_port)
    return Endpoint.parse(text)


def parse_address_lines(text: str, default_port: int | None = None) -> Iterator[tuple[int, Endpoint]]:
    """Yield each address in a file or in the output of a tool, with the number of its line.

    ``#`` starts a comment. Lists may span lines. A column's header and the placeholders of instances without
    an address are skipped. Raises :class:`EndpointError`, which names the line.
    """
    text = re.sub(r"\x1b\[[\d;]*m", "", text)  # colours
    lines = [trim(line.partition("#")[0]) for line in text.splitlines()]
    is_first = True
    for number, line in enumerate(lines, start=1):
        if decoration := re.match(_DECORATION, line):
            line = line[decoration.end() :].lstrip()
        items = [item for item in _split_items(line) if item.lower() not in _NO_ADDRESS]
        try:
            if re.match(r"[\[\s]*\{(?!\{)|[\w.-]+:(\s|$)", line):
                raise EndpointError("found a JSON or YAML object; select the addresses alone, as with jq")
            is_header = is_first and any(re.fullmatch(_HEADER, item) for item in items)
            if is_header and len(items) > 1:
                raise EndpointError("found the header of a table; print the column of addresses alone")
            for item in () if is_header else items:
                yield number, _parse_printed_address(item, default_port)
        except EndpointError as error:
            raise EndpointError(f"line {number}: {error}") from None
        is_first = is_first and not items
    if not _is_balanced("".join(lines)):
        raise EndpointError(f"line {len(lines)}: the brackets of the list do not match; is it cut off?")


def _parse_printed_address(text: str, default_port: int | None) -> Endpoint:
    """Parse an address in a tool's output, and reject words that cannot be host names."""
    address = parse_address(text, default_port)
    if parse_ip(address.host):
        return address
    if not re.fullmatch(r"\w[\w.-]*", address.host):
        raise EndpointError(f"invalid host {address.host!r}: it has quotation marks or other punctuation")
    if ":" not in text and re.fullmatch(r"(?i)[\d.]+|true|false", text):
        raise EndpointError(f"{text!r} is neither a name nor an IP address; write a port as HOST:PORT")
    return address


@lru_cache(ADDRESSES_CACHED)
def normalize_address(endpoint: Endpoint) -> Endpoint:
    """Return the form in which addresses are compared: names in lower case, IPv6 addresses compressed.

    It is for comparisons only. A member's identity is its address as it was written.
    """
    return Endpoint(str(parse_ip(endpoint.host) or endpoint.host.lower()), endpoint.port)


@lru_cache(ADDRESSES_CACHED)
def parse_ip(host: str) -> IPv4Address | IPv6Address | None:
    """Return the IP address that a host spells, or None for a name."""
    try:
        return ip_address(host)
    except ValueError:
        return None
