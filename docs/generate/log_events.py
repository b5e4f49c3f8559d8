"""Finds the events that the library logs. log_events.toml, beside this file, explains them."""

import ast
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

LEVELS = {"error": "error", "exception": "error", "warning": "warning", "info": "info", "debug": "debug"}
NO_EVENTS = {"is_enabled_for", "relay", "flush", "bind"}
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
    """Return every call of ``log`` or a ``BoundLog``. An event appears once for each set of fields."""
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
    logs = _find_logs(file, tree)
    for node in ast.walk(tree):
        if not (isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute)):
            continue
        method = node.func.attr
        bound = frozenset[str]() if method == "_report_limited" else _list_bound(node.func.value, logs)
        if bound is None or method in NO_EVENTS:
            continue
        match node.args:
            case [ast.Name(id="level"), ast.Name(id="event")]:
                continue  # a method that passes its caller's event on
            case [*level, argument]:
                if level:  # such as logging.ERROR
                    method = ast.unparse(level[0]).rpartition(".")[2].lower()
                match argument:
                    case ast.Constant(value=str(event)):
                        pass
                    case ast.Name(id=name) if isinstance(constants.get(name), str):
                        event = str(constants[name])
                    case _:
                        raise ValueError(f"{file}:{node.lineno}: the event must be a constant of this module")
                fields = bound | {str(keyword.arg) for keyword in node.keywords}
                if method == "exception" or "exc_info" in fields:
                    fields = fields - {"exc_info"} | {"exception"}
                yield Logged(event, LEVELS[method], tuple(sorted(fields)))
            case _:
                raise ValueError(f"{file}:{node.lineno}: pass one constant event, and the rest as keywords")


def _find_logs(file: Path, tree: ast.Module) -> dict[str, frozenset[str]]:
    """Return the fields of a module's logs, by the variables and methods that give them."""
    logs = {"log": frozenset[str](), "BoundLog": frozenset[str]()}
    named: list[tuple[str, ast.expr]] = []
    for node in ast.walk(tree):
        match node:
            case ast.Assign(targets=[target], value=ast.Call() as value):
                named.append((ast.unparse(target), value))
            case ast.FunctionDef(name=name, body=[*_, ast.Return(value=ast.Call() as value)]):
                named.append((f"self.{name}", value))
    for name, call in named * 2:  # twice, because a method may be used above its definition
        if (fields := _list_bound(call, logs)) is not None and logs.setdefault(name, fields) != fields:
            raise ValueError(f"{file}:{call.lineno}: {name} has other fields elsewhere; choose another name")
    return logs


def _list_bound(value: ast.expr, logs: dict[str, frozenset[str]]) -> frozenset[str] | None:
    """Return the fields that a log adds to each event, or None if the expression is no log."""
    match value:
        case ast.Call(func=ast.Attribute(value=parent, attr="bind") | parent, keywords=keywords):
            fields = _list_bound(parent, logs)
            return None if fields is None else fields | {str(keyword.arg) for keyword in keywords}
        case _:
            return logs.get(ast.unparse(value))
