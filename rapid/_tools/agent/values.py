"""Converts the value of one option, whether an argument, a variable or the file gives it.

Each reader takes text or a typed value, and raises ValueError with the cause. It appends to ``doubts`` when
it accepts a value that may mean something else.
"""

from __future__ import annotations

import dataclasses
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import date, time
from difflib import get_close_matches
from typing import Any

from rapid._base.system.processes import name_shell, split_command
from rapid._member.parsing import parse_bool, parse_duration, parse_int, parse_json, split_list, trim, unquote
from rapid.settings import Settings

BASES = {"lan": Settings.lan, "wan": Settings.wan, "local": Settings.local}
"""The default settings for each kind of network."""
KINDS = {field.name: {"int": int, "float": float}[str(field.type)] for field in dataclasses.fields(Settings)}
"""The type of each setting, by name. Each float is a number of seconds."""

Reader = Callable[[object, list[str]], Any]

_NEXT_PAIR = re.compile(r"[,;\s]\s*[^\s,;=]+\s*=")
_SHELL_OPERATORS = {"|", "||", "&&", ">", ">>", "<", "2>&1", "2>/dev/null"}


class Verbatim(str):
    """A string from the TOML file. It was quoted there, so its surrounding spaces are kept."""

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


def ends_in_comment(text: str) -> bool:
    """Return whether a variable's value has a ``#`` comment outside quotes, as an env file may pass on."""
    return re.search(r"\s#", re.sub(r"""(?<!\w)("[^"]*"|'[^']*')""", "''", text)) is not None


def read_duration(value: object, doubts: list[str]) -> float:
    """Read seconds, or a duration with its unit."""
    return parse_duration(as_text(value))


def read_word(value: object, doubts: list[str]) -> str:
    """Parse a configuration value that is a single word: an address, a host name or an id."""
    return unquote(as_text(value)).rstrip(",; ")


def read_path(value: object, doubts: list[str]) -> str:
    """Read a file path and expand ``~``, which no shell does in a TOML file or after ``--state=``."""
    typed = as_text(value)
    text = typed if isinstance(value, Verbatim) else unquote(typed)
    path = os.path.expanduser(text) if trim(text) else ""
    # version 0.1.0 took every path as typed, so a member's state may be in such a file
    if path != typed and os.path.isfile(typed):
        used, unused = (path, typed) if os.path.exists(path) else (typed, path)
        doubts.append(f"using the existing file {used!r}, not {unused!r}")
        return str(used)
    return str(path)


def read_secret(value: object, doubts: list[str]) -> str:
    """Read a secret, and strip surrounding white space, such as the final line break of its file."""
    return trim(as_text(value))


def read_shared_secrets(value: object, doubts: list[str]) -> str:
    """Read one secret or a list, for :meth:`rapid.TLS.from_secret`. The error does not quote the value."""
    items = value if isinstance(value, list) else [value]
    if not all(isinstance(item, str) for item in items):
        raise ValueError("expected text in quotation marks, or a list of strings")
    return trim("\n".join(map(str, items)))


def read_free_text(value: object, doubts: list[str]) -> str:
    """Read a name or a metadata value, in which any printable character may be intended.

    Spaces at the ends stay. A line break or an invisible character there comes from the file that held the
    value, and is removed with them. Both are reported, because members compare the text.
    """
    text = as_text(value)
    if not isinstance(value, Verbatim) and trim(text) != text.strip(" "):
        doubts.append(f"{text!r} is read as {trim(text)!r}")
        text = trim(text)
    if trim(text) != text:
        doubts.append(f"{text!r} has leading or trailing white space, which is kept")
    elif unquote(text) != text and not isinstance(value, Verbatim):
        doubts.append(f"the quotation marks in {text} are part of the value")
    return str(text)


def read_bool(value: object, doubts: list[str]) -> bool:
    return parse_bool(as_text(value))


def read_int(value: object, doubts: list[str]) -> int:
    return parse_int(as_text(value))


def read_list(value: object, doubts: list[str]) -> tuple[str, ...]:
    """Read a list of addresses. Each of its items may hold several."""
    return tuple(item for part in _items(value) for item in split_list(as_text(part)))


def read_command(value: object, doubts: list[str]) -> tuple[str, ...]:
    """Read a program with its arguments: a list, or words with the quoting of a POSIX shell."""
    if isinstance(value, str) and isinstance(parsed := parse_json(trim(value)), list):
        value = parsed
    if not isinstance(value, str):
        return tuple(map(as_text, _items(value)))
    words = split_command(trim(value))
    if operator := next((word for word in words if word in _SHELL_OPERATORS), None):
        raise ValueError(f"{operator!r} needs a shell, and none is used; write {name_shell()}")
    return tuple(words)


def read_metadata(value: object, doubts: list[str]) -> dict[str, str]:
    """Read a table, or ``KEY=VALUE`` pairs between commas or on separate lines."""
    if isinstance(value, str) and isinstance(parsed := parse_json(unquote(value)), dict):
        value = parsed
    if isinstance(value, Mapping):
        pairs = [(key, _read_entry(key, each, doubts)) for key, each in _flatten(value)]
    elif isinstance(value, str):
        # a line without a key continues the value above it
        parts = re.split(r",|[\r\n](?=[^,=\r\n]+=)", unquote(value))
        pairs = [read_pair(trim(part), doubts) for part in parts if trim(part)]
    else:
        pairs = [read_pair(as_text(part), doubts) for part in _items(value)]
    metadata: dict[str, str] = {}
    for key, text in pairs:
        if key in metadata:
            doubts.append(f"{key!r} is given twice; the last value is used")
        metadata[key] = text
    return metadata


def read_pair(pair: str, doubts: list[str]) -> tuple[str, str]:
    """Read one ``KEY=VALUE``. The value may contain commas."""
    typed_key, _, rest = pair.partition("=")
    key, equals, trimmed = map(trim, unquote(pair).partition("="))
    if not equals or not key:
        raise ValueError(f"{trim(pair)!r}: expected KEY=VALUE, such as role=cache")
    if key != typed_key:  # as in "role = cache", where the spaces belong to neither side
        doubts.append(f"{pair!r} is read as {f'{key}={trimmed}'!r}")
        rest = trimmed
    value = read_free_text(rest, doubts)
    if _NEXT_PAIR.search(value) or value.endswith(","):
        doubts.append(f"{key!r} has the single value {value!r}; give several pairs separately")
    return key, value


def split_settings(value: object) -> Iterator[tuple[str, object]]:
    """Yield the names and values in a table of settings, or in text such as ``wan,lease=20s``."""
    if isinstance(value, str) and isinstance(parsed := parse_json(unquote(value)), dict):
        value = parsed
    if isinstance(value, Mapping):
        yield from ((field_name(name), each) for name, each in value.items())
        return
    text = re.sub(r"\s*=\s*", "=", unquote(as_text(value)).strip(",; "))
    # a comma separates only in front of a name, so that 0,5 is reported as it was written
    for part in re.split(r"[,;\s]+(?=[\w-]+=)", text) if text else ():
        name, equals, rest = part.partition("=")
        yield (field_name(name), rest) if equals or field_name(name) in KINDS else ("base", part)


def read_setting(name: str, value: object) -> str | float:
    """Read the value of one setting, or of ``base``, which selects the defaults: lan, wan or local."""
    if name == "base":
        base = read_word(value, []).lower()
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


def _items(value: object) -> Iterable[object]:
    return value if isinstance(value, list | tuple) else [value]


def _flatten(table: Mapping[str, object], prefix: str = "") -> Iterator[tuple[str, object]]:
    """Yield the entries of a table. TOML reads a key such as ``app.version`` as nested tables."""
    for key, value in table.items():
        if isinstance(value, Mapping):
            yield from _flatten(value, f"{prefix}{key}.")
        else:
            yield prefix + key, value


def _read_entry(key: str, value: object, doubts: list[str]) -> str:
    if isinstance(value, list) or value is None:
        raise ValueError(
            f"{key!r}: expected a single value; in a file, other fields go above the first table"
        )
    return read_free_text(value, doubts)
