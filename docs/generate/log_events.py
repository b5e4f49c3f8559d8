"""Finds the events that the library logs. log_events.toml, beside this file, explains them."""

from __future__ import annotations

import ast
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

LEVELS = {"error": "error", "exception": "error", "warning": "warning", "info": "info", "debug": "debug"}
NO_EVENTS = {"is_enabled_for", "relay", "flush"}
"""The other methods of a module's ``log``."""

_TEXTS = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
MEANINGS: dict[str, str] = _TEXTS["events"]
FIELDS: dict[str, str] = _TEXTS["fields"]


class Logged(NamedTuple):
    """One event that the code may log."""

    event: str
    level: str
    fields: tuple[str, ...]


@cache
def logged_by(package: Path) -> set[Logged]:
    """Return every call of a module's ``log``. An event appears once for each set of fields."""
    return {event for file in package.rglob("*.py") for event in _logged_in(file)}


def _logged_in(file: Path) -> Iterator[Logged]:
    source = file.read_text(encoding="utf-8")
    if not re.search(r"\b(log|_report_limited)\b", source):
        return  # parsing all files takes seconds
    tree = ast.parse(source, str(file))
    constants = {
        target.id: node.value.value
        for node in tree.body
        if isinstance(node, ast.Assign) and isinstance(node.value, ast.Constant)
        for target in node.targets
        if isinstance(target, ast.Name)
    }
    for node in (one for one in ast.walk(tree) if isinstance(one, ast.Call)):
        match node:
            case ast.Call(func=ast.Attribute(value=ast.Name(id="log"), attr=method)) if method in NO_EVENTS:
                continue
            case ast.Call(args=[ast.Name(id="level"), ast.Name(id="event")]):
                continue  # a method that passes its caller's event on
            case ast.Call(
                func=ast.Attribute(value=ast.Name(id="log"), attr=method)
                | ast.Attribute(attr="_report_limited" as method),
                args=[*level, argument],
            ):
                if level:  # such as logging.ERROR
                    method = ast.unparse(level[0]).rpartition(".")[2].lower()
                match argument:
                    case ast.Constant(value=str(event)):
                        pass
                    case ast.Name(id=name) if isinstance(constants.get(name), str):
                        event = str(constants[name])
                    case _:
                        raise ValueError(f"{file}:{node.lineno}: the event must be a constant of this module")
                fields = {str(keyword.arg) for keyword in node.keywords}
                if method == "exception" or "exc_info" in fields:
                    fields = fields - {"exc_info"} | {"exception"}
                yield Logged(event, LEVELS[method], tuple(sorted(fields)))
            case ast.Call(func=ast.Attribute(value=ast.Name(id="log"))):
                raise ValueError(f"{file}:{node.lineno}: pass one constant event, and the rest as keywords")
