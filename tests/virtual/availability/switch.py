"""Switches rules off in the running library, by overriding the methods and constants that hold them.

An override takes the original, and returns its replacement.
"""

import inspect
import pkgutil
from contextlib import contextmanager
from unittest import mock


def becomes(value):
    """Override a constant or a property."""
    return lambda original: value


def returns(value):
    """Override a method with one that only returns this value."""
    return lambda original: lambda *arguments, **named: value


def called_with(**fixed):
    """Override a method with one that has these keyword arguments, whatever its caller passes."""

    def override(original):
        inspect.signature(original).bind_partial(**fixed)
        return lambda *arguments, **named: original(*arguments, **named | fixed)

    return override


@contextmanager
def switch_off(rule):
    path, _, name = f"rapid.{rule.target}".rpartition(".")
    owner = pkgutil.resolve_name(path)
    with mock.patch.object(owner, name, rule.override(getattr(owner, name))):
        yield
