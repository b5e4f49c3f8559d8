"""Switches rules off in the running library, by recompiling the functions that hold them."""

from __future__ import annotations
import __future__

import inspect
import pkgutil
import textwrap
from contextlib import contextmanager


def find_function(name):
    found = pkgutil.resolve_name(f"rapid.{name}")
    return getattr(found, "fget", found)


def compile_without(function, rules):
    source = textwrap.dedent(inspect.getsource(function))
    for rule in rules:
        if source.count(rule.text) != 1:
            raise LookupError(f"{rule.function} does not have {rule.text!r} exactly once")
        source = source.replace(rule.text, rule.without)
    defined = {}
    code = compile(source, "<without a rule>", "exec", __future__.annotations.compiler_flag)
    exec(code, function.__globals__, defined)
    new = defined[function.__name__]
    return getattr(new, "fget", new).__code__


@contextmanager
def switch_off(*rules):
    before = {function: function.__code__ for function in (find_function(rule.function) for rule in rules)}
    try:
        for function in before:
            own = [rule for rule in rules if find_function(rule.function) is function]
            function.__code__ = compile_without(function, own)
        yield
    finally:
        for function, code in before.items():
            function.__code__ = code
