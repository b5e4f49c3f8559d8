"""Checks the structure of a YAML inventory.

Ansible skips a misspelled section and keeps the last of two equal names. A benchmark would then run on fewer
hosts than intended.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import yaml

from rapid.errors import RapidError

_NULL = "tag:yaml.org,2002:null"
_MERGE = "tag:yaml.org,2002:merge"
_ENCRYPTED = "$ANSIBLE_VAULT;"


class _InvalidError(Exception):
    def __init__(self, node: yaml.Node, problem: str) -> None:
        super().__init__(f"line {node.start_mark.line + 1}: {problem}")


def check_syntax(file: Path) -> None:
    """Raise RapidError, with the line and the host or group, if the file is not an inventory."""
    try:
        text = file.read_text(encoding="utf-8-sig")
        if file.suffix.lower() == ".ini" or text.startswith(_ENCRYPTED):
            return
        if (document := yaml.compose(text, yaml.SafeLoader)) is None:
            raise RapidError(f"the inventory {file} is empty")
        for name, group in _entries(
            document, "the inventory", "groups such as 'all:' (the name of an INI file must end in .ini)"
        ):
            _check_group(name.value, group)
    except OSError as problem:
        raise RapidError(f"cannot read the inventory {file}: {problem.strerror}") from problem
    except UnicodeError as problem:
        raise RapidError(f"the inventory {file} is not in UTF-8: save it in that encoding") from problem
    except yaml.MarkedYAMLError as problem:
        line = problem.problem_mark.line if problem.problem_mark else 0
        shown = "".join(text.splitlines()[line : line + 1]).strip()
        raise RapidError(
            f"invalid inventory {file}, line {line + 1}: {problem.problem}: {shown}"
        ) from problem
    except (_InvalidError, yaml.YAMLError, RecursionError) as problem:
        raise RapidError(f"invalid inventory {file}, {problem}") from problem


def _check_group(name: str, group: yaml.Node) -> None:
    for key, section in _entries(group, f"group {name}", "hosts, vars or children"):
        if key.value == "hosts":
            for host, variables in _entries(
                section, f"hosts of group {name}", "a line 'NAME:' for each host"
            ):
                _check_variables(variables, f"host {host.value}")
        elif key.value == "vars":
            _check_variables(section, f"vars of group {name}")
        elif key.value == "children":
            for child, content in _entries(section, f"children of group {name}", "groups"):
                _check_group(child.value, content)
        else:
            raise _InvalidError(key, f"group {name} has {key.value!r}: expected hosts, vars or children")


def _check_variables(node: yaml.Node, owner: str) -> None:
    list(_entries(node, owner, "variables such as 'ansible_host: ADDRESS'"))


def _entries(node: yaml.Node, owner: str, expected: str) -> Iterator[tuple[yaml.Node, yaml.Node]]:
    """Yield the keys and values of a mapping, which may be empty."""
    if node.tag == _NULL:
        return
    if not isinstance(node, yaml.MappingNode):
        found = repr(node.value[:60]) if isinstance(node, yaml.ScalarNode) else "a list"
        raise _InvalidError(node, f"{owner}: found {found}, expected {expected}")
    seen: set[str] = set()
    for key, value in node.value:
        if key.tag == _MERGE:
            continue
        if str(key.value) in seen:
            raise _InvalidError(key, f"{owner}: {key.value} appears twice")
        seen.add(str(key.value))
        yield key, value
