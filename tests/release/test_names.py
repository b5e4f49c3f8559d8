"""A public class names its public module, so that pickles survive a move of its definition."""

import ast
import dataclasses
import json
from datetime import datetime
from importlib import import_module
from typing import get_type_hints

import pydantic

import rapid
from docs.generate.source import public
from tests.support.processes import run_python

CLASSES = [
    (module, name, definition.module)
    for module, names in public().items()
    for name, definition in names.items()
    if isinstance(definition.node, ast.ClassDef) and definition.module != module
]


def test_a_class_names_its_public_module_however_it_was_imported():
    program = """
import importlib, json, sys
classes = json.load(sys.stdin)
print(json.dumps([getattr(importlib.import_module(home), name).__module__ for _, name, home in classes]))
"""
    found = json.loads(run_python("-c", program, input=json.dumps(CLASSES)).stdout)
    assert [one for one, module in zip(CLASSES, found, strict=True) if module != one[0]] == []


def test_type_hints_resolve_as_in_the_module_of_the_definition():
    resolved = 0
    for module, name, home in CLASSES:
        cls = getattr(import_module(module), name)
        try:
            expected = get_type_hints(cls, vars(import_module(home)))
        except NameError:  # a name that only type checkers import
            continue
        assert get_type_hints(cls) == expected
        resolved += bool(expected)
    assert resolved > 20


def test_pydantic_finds_the_types_of_fields():
    assert datetime | None in [field.type for field in dataclasses.fields(rapid.ScheduleStatus)]
    assert "date-time" in json.dumps(pydantic.TypeAdapter(rapid.ScheduleStatus).json_schema())
