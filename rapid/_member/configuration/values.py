"""Converts the value of one option, whether an argument, a variable or the file gives it.

Each reader takes text or a typed value, and raises ValueError with the cause.
"""

import dataclasses
import json
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import date, time
from difflib import get_close_matches
from typing import Any

from rapid._base.system.processes import name_shell, split_command
from rapid._member.parsing import QUOTES, parse_bool, parse_duration, parse_int, split_list, trim
from rapid.settings import Settings

BASES = {"lan": Settings.lan, "wan": Settings.wan, "local": Settings.local}
"""The default settings for each kind of network."""
KINDS = {field.name: field.type for field in dataclasses.fields(Settings)}
"""The type of each setting, by name. Each float is a number of seconds."""

type Reader = Callable[[object], Any]

NEXT_PAIR = re.compile(r"[,;\s]\s*[^\s,;=]+\s*=")
"""Matches a value that seems to continue with another ``KEY=VALUE``."""
_EXACT = " (only the TOML file can give such a value)"
_KEEP_QUOTES = "; if running members have them, give it only in the TOML file instead, as in '\"shop\"'"
_SHELL_OPERATORS = {"|", "||", "&&", ">", ">>", "<", "2>&1", "2>/dev/null"}


class Verbatim(str):
    """A string from the TOML file. It was quoted there, so each of its characters is meant."""

    __slots__ = ()


def as_text(value: object) -> str:
    """Return a single value as text. Numbers, Booleans and dates are written as in TOML."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, str | int | float):
        return str(value)
    # without the value, which may be a secret
    raise ValueError(f"expected a single value, not a {'table' if isinstance(value, Mapping) else 'list'}")


def read_duration(value: object) -> float:
    """Read seconds, or a duration with its unit."""
    return parse_duration(as_text(value))


def read_word(value: object) -> str:
    """Read a single word: an address, a host name or an id."""
    return _refuse_quotes(trim(as_text(value)).rstrip(", "))


def read_path(value: object) -> str:
    """Read a file path and expand ``~``, which no shell does in a TOML file or after ``--state=``."""
    typed = as_text(value)
    text = typed if isinstance(value, Verbatim) else _refuse_quotes(trim(typed))
    path = os.path.expanduser(text) if trim(text) else ""
    if path != typed and os.path.isfile(typed) and not os.path.exists(path):  # it may hold a member's state
        raise ValueError(f"the path is read as {path!r}, but the file is named {typed!r}; rename the file")
    return path


def read_secret(value: object) -> str:
    """Read a secret, and strip surrounding white space, such as the final line break of its file."""
    return trim(as_text(value))


def read_shared_secrets(value: object) -> str:
    """Read one secret or a list, for :meth:`rapid.TLS.from_secret`. The error does not quote the value."""
    items = value if isinstance(value, list) else [value]
    if not all(isinstance(item, str) for item in items):
        raise ValueError("expected text in quotation marks, or a list of strings")
    return trim("\n".join(map(str, items)))


def read_free_text(value: object) -> str:
    """Read a name or a metadata value. Members compare these exactly, so only a line's end is removed."""
    if isinstance(value, Verbatim):
        return str(value)
    text = as_text(value).rstrip("\r\n")
    if trim(text) != text:
        raise ValueError(f"{text!r} begins or ends with a space or an invisible character; remove it{_EXACT}")
    return _refuse_quotes(text, _KEEP_QUOTES)


def read_bool(value: object) -> bool:
    return parse_bool(as_text(value))


def read_int(value: object) -> int:
    return parse_int(as_text(value))


def read_list(value: object) -> tuple[str, ...]:
    """Read a list of addresses. Each of its items may hold several."""
    return tuple(item for part in _items(value) for item in split_list(read_word(part)))


def read_command(value: object) -> tuple[str, ...]:
    """Read a program with its arguments: a list, or words with the quoting of a POSIX shell."""
    if isinstance(value, str) and re.match(r'\s*\[\s*"', value):
        value = json.loads(value, parse_float=str)
    if not isinstance(value, str):
        return tuple(map(as_text, _items(value)))
    words = split_command(trim(value))
    if operator := next((word for word in words if word in _SHELL_OPERATORS), None):
        raise ValueError(f"{operator!r} needs a shell, and none is used; write {name_shell()}")
    return tuple(words)


def read_metadata(value: object) -> dict[str, str]:
    """Read a table, or ``KEY=VALUE`` pairs in a list, between commas or on separate lines."""
    if isinstance(value, Mapping):
        return {key: _read_entry(key, each) for key, each in _flatten(value)}
    if not isinstance(value, str):
        return read_pairs(map(as_text, _items(value)))
    metadata = read_pairs(filter(None, map(trim, re.split(r"[,\r\n]", value))))
    for key, text in metadata.items():
        if NEXT_PAIR.search(text):
            raise ValueError(f"{key!r} would have the single value {text!r}; separate pairs by commas")
    return metadata


def read_pairs(pairs: Iterable[str]) -> dict[str, str]:
    """Read one ``KEY=VALUE`` from each item. A value may contain commas."""
    metadata = {}
    for pair in pairs:
        key, equals, value = pair.partition("=")
        if not (key and equals) or key != trim(key) or key[0] in QUOTES + "{[":
            raise ValueError(
                f"{pair!r}: expected KEY=VALUE, such as role=cache, without spaces or quotation marks"
            )
        if key in metadata:
            raise ValueError(f"{key!r} is given twice; give each key once")
        metadata[key] = read_free_text(value)
    return metadata


def split_settings(value: object) -> Iterator[tuple[str, object]]:
    """Yield the names and values in a table of settings, or in text such as ``wan,lease=20s``."""
    if isinstance(value, Mapping):
        yield from ((field_name(name), each) for name, each in value.items())
        return
    text = re.sub(r"\s*=\s*", "=", read_word(value))
    # a comma separates only in front of a name, so that 0,5 is reported as it was written
    for part in re.split(r"[,\s]+(?=[\w-]+=)", text) if text else ():
        name, equals, rest = part.partition("=")
        yield (field_name(name), rest) if equals or field_name(name) in KINDS else ("base", part)


def read_setting(name: str, value: object) -> str | float:
    """Read the value of one setting, or of ``base``, which selects the defaults: lan, wan or local."""
    if name == "base":
        base = read_word(value).lower()
        if base not in BASES:
            raise ValueError(f"{as_text(value)!r}: expected one of {', '.join(BASES)}")
        return base
    if name not in KINDS:
        raise ValueError(f"unknown setting; {suggest(name, KINDS)}")
    return parse_int(as_text(value)) if KINDS[name] is int else parse_duration(as_text(value))


def field_name(text: str) -> str:
    """Return a name in the spelling of the fields: ``Seed-File`` becomes ``seed_file``."""
    return trim(text).lower().replace("-", "_")


def suggest(name: str, known: Iterable[str]) -> str:
    """Return the end of a message about an unknown name: the nearest known name, or all of them."""
    names = list(known)
    near = get_close_matches(name, names, 1, 0.75)
    return f"did you mean {near[0]}?" if near else f"expected one of {', '.join(names)}"


def _refuse_quotes(text: str, advice: str = "") -> str:
    if len(text) > 1 and text[0] in QUOTES and text[-1] in QUOTES:  # ``docker --env-file`` passes them on
        raise ValueError(f"remove the quotation marks around {text}{advice}")
    return text


def _items(value: object) -> Iterable[object]:
    return value if isinstance(value, list | tuple) else [value]


def _flatten(table: Mapping[str, object], prefix: str = "") -> Iterator[tuple[str, object]]:
    """Yield the entries of a table. TOML reads a key such as ``app.version`` as nested tables."""
    for key, value in table.items():
        if isinstance(value, Mapping):
            yield from _flatten(value, f"{prefix}{key}.")
        else:
            yield prefix + key, value


def _read_entry(key: str, value: object) -> str:
    if isinstance(value, list):
        raise ValueError(
            f"{key!r}: expected a single value; in a file, other fields go above the first table"
        )
    return read_free_text(value)
