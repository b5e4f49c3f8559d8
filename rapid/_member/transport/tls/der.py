"""Reads the fields of a certificate in DER that ``ssl`` does not give.

The checks must work without extras, because they keep a member on its old certificate when an unusable one
is rotated in. The functions raise ValueError or IndexError for a malformed certificate.
"""

from __future__ import annotations

from datetime import datetime
from typing import NamedTuple

_VERSION, _EXTENSIONS = 0xA0, 0xA3


class Extension(NamedTuple):
    is_critical: bool
    content: bytes
    """The content of the one value in the extension."""


class Certificate(NamedTuple):
    """The fields of an X.509 certificate: encoded subject and key, validity, and extensions.

    ``start`` and ``end`` are Unix times. The extensions are keyed by their ids in hex.
    """

    subject: bytes
    key: bytes
    start: float
    end: float
    extensions: dict[str, Extension]


def read_certificate(der: bytes) -> Certificate:
    fields = split(children(children(der)[0])[0])
    # the version is absent in certificates of version 1
    _, _, _, validity, subject, key, *_ = (content for tag, content in fields if tag != _VERSION)
    start, end = map(_parse_time, children(validity))
    extensions = {}
    for listed in (content for tag, content in fields if tag == _EXTENSIONS):
        for name, *critical, value in map(children, children(children(listed)[0])):
            extensions[name.hex()] = Extension(any(map(any, critical)), _unwrap(value))
    return Certificate(subject, key, start, end, extensions)


def children(der: bytes) -> list[bytes]:
    """Return the contents of each value in a sequence of DER-encoded values."""
    return [content for _, content in split(der)]


def split(der: bytes) -> list[tuple[int, bytes]]:
    """Return the tag and the contents of each value in a sequence of DER-encoded values."""
    values, at = [], 0
    while at < len(der):
        tag, size, at = der[at], der[at + 1], at + 2
        if size > 0x80:
            length_size = size - 0x80
            size, at = int.from_bytes(der[at : at + length_size]), at + length_size
        values.append((tag, der[at : at + size]))
        at += size
    return values


def _unwrap(value: bytes) -> bytes:
    try:
        return children(value)[0]
    except IndexError:  # a private extension may hold any bytes
        return b""


def _parse_time(value: bytes) -> float:
    text = value.decode()
    if len(text) == len("YYMMDDHHMMSSZ"):  # RFC 5280 has these years run from 1950 to 2049
        text = ("19" if text >= "50" else "20") + text
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}").timestamp()
