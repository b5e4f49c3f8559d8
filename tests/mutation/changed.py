"""Finds the functions of a module that differ from an earlier version, under mutmut's names."""

from __future__ import annotations

import ast


def changed_functions(before: str, after: str) -> list[str]:
    """Return the functions and methods of the source ``after`` that are new or have other code."""
    old, new = _functions(before), _functions(after)
    return [name for name, code in new.items() if old.get(name) != code]


def _functions(source: str) -> dict[str, str]:
    found = {}
    for node in ast.parse(source).body:
        prefix, body = (f"xǁ{node.name}ǁ", node.body) if isinstance(node, ast.ClassDef) else ("x_", [node])
        found |= {prefix + one.name: ast.dump(one) for one in body if isinstance(one, ast.FunctionDef)}
    return found
