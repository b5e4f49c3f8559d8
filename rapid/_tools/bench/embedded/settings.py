"""Builds the settings of a benchmark's members, and describes the settings and code that a member runs."""

import os
from collections.abc import Iterable, Mapping
from dataclasses import asdict
from math import inf
from typing import Any

import rapid

LONGEST = 86_000.0
"""The settings accept less than a day."""


def parse_changes(texts: Iterable[str]) -> dict[str, Any]:
    """Return the settings in the ``NAME=VALUE`` of ``--set``, each with the type of its default."""
    pairs = (text.split("=") for text in texts)
    return {name: type(getattr(rapid.Settings.lan(), name))(value) for name, value in pairs}


def slow_settings(factor: float, patience: float, changes: Mapping[str, Any] | None = None) -> rapid.Settings:
    """Return the defaults with these changes, and with every time multiplied.

    Unless it is among the changes, ``join_timeout`` is at least ``patience``.
    """
    changes = changes or {}
    usual = asdict(rapid.Settings.lan(**changes))
    slowed: dict[str, Any] = {
        name: value * factor if isinstance(value, float) else value for name, value in usual.items()
    }
    if "join_timeout" not in changes:
        slowed["join_timeout"] = max(slowed["join_timeout"], min(patience, LONGEST))
    slowed["rejoin_damping"] = min(slowed["rejoin_damping"], LONGEST)
    return rapid.Settings.lan(**slowed)


def describe_member(settings: rapid.Settings) -> dict[str, object]:
    """Return a member's settings and package directory for its ``listening`` event, as JSON values."""
    values = {name: "inf" if value == inf else value for name, value in asdict(settings).items()}
    return {"settings": values, "package": os.path.dirname(rapid.__file__)}
