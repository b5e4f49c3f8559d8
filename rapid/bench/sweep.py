"""The variants of ``--vary``: parses them, combines them and rejects invalid combinations."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise, product
from math import inf
from typing import Any

from rapid.agent.values import KINDS, field_name, read_setting, suggest
from rapid.bench.embedded.settings import slow_settings
from rapid.durations import parse_seconds
from rapid.errors import RapidError, SettingsError
from rapid.settings import Settings

Changes = Mapping[str, Any]
"""Values of settings, by name."""
_EXAMPLE = "k=5,10,15 or, for settings that change together, k/h/l=5/4/2,10/9/3"
_AMOUNT = re.compile(r"(\d+\.?\d*|\.\d+)\s*([^\W\d]*)")
_NEAR, _FAR = 10, 50
"""The factors between neighbours in a sweep that are usual, and that suggest a missing unit."""


@dataclass(frozen=True, slots=True)
class Variant:
    """One combination of settings. ``str`` returns its label, which is empty if it changes none."""

    changes: Changes = field(default_factory=dict)

    def __str__(self) -> str:
        return " ".join(f"{name}={value:.15g}" for name, value in self.changes.items())


def name_deviation(label: str, changes: Changes, defaults: Changes) -> str:
    """Return a variant's label without the settings that have their default values.

    A label that does not list ``changes``, such as a script's, stays as it is.
    """
    if label != str(Variant(changes)):
        return label
    # unless it is varied, the harness derives join_timeout from its limit
    kept = {name: one for name, one in changes.items() if one != defaults.get(name) or name == "join_timeout"}
    return str(Variant(kept))


def parse_axis(text: str, warn: Callable[[str], None] = lambda _: None) -> list[Changes]:
    """Return the alternatives in one ``--vary``. Raises ValueError, which names the cause.

    Values with two readings are refused if the literal one is implausible, and otherwise cause a warning.
    """
    left, equals, right = text.partition("=")
    if not equals or "=" in right:
        raise ValueError(f"{text!r}: expected {_EXAMPLE}; repeat --vary for further settings")
    names = [field_name(name) for name in left.split("/")]
    for name in names:
        if name not in KINDS:
            raise ValueError(f"unknown setting {name!r}; {suggest(name, KINDS)}")
    _require_distinct(names, ValueError)
    axis: list[Changes] = []
    for item in right.split(","):
        if len(values := item.split("/")) != len(names):
            raise ValueError(f"{item!r}: expected one value for each of {'/'.join(names)}")
        axis.append({name: read_setting(name, value) for name, value in zip(names, values, strict=True)})
    for place, name in enumerate(names):
        column = [item.split("/")[place].strip() for item in right.split(",")]
        if len(names) == 1:  # otherwise a stray comma leaves a value missing
            _check_commas(name, column, warn)
        if KINDS[name] is not int:
            _check_units(name, column, warn)
    return axis


def _check_commas(name: str, values: Sequence[str], warn: Callable[[str], None]) -> None:
    """Look for a comma within a number, as in ``0,05`` and ``1,000``."""
    is_time = KINDS[name] is not int
    for first, second in pairwise(values):
        if not first.isdecimal() or not (digits := re.fullmatch(r"(\d+)\D*", second)):
            continue
        problem = f"{name}={first},{second} lists two values; write a single number without a comma"
        is_padded = len(first) == len(digits[1])  # as by seq -w
        if re.fullmatch(r"0\d+" if is_time else r"0\d\d", digits[1]) and not is_padded:
            raise ValueError(f"{problem}, or two without a leading zero")
        if is_time and first == "0" and second.isdecimal():
            warn(f"--vary {problem}, as in 0.{second}")


def _check_units(name: str, values: Sequence[str], warn: Callable[[str], None]) -> None:
    """Look for numbers that may be meant to share the unit of another value, as in ``50,200ms``."""
    matches = filter(None, map(_AMOUNT.fullmatch, values))
    amounts = [(float(one[1]), one[2]) for one in matches if 0 < float(one[1]) < inf]
    bare = [number for number, unit in amounts if not unit]
    scaled = [(number, parse_seconds(f"1{unit}")) for number, unit in amounts if unit]
    if not bare or all(scale == 1 for _, scale in scaled):
        return
    as_seconds = _measure_gap(bare, [number * scale for number, scale in scaled])
    as_shared = _measure_gap(bare, [number for number, _ in scaled])
    problem = f"{name}={','.join(values)}: a number without a unit means seconds; give each value its unit"
    if as_seconds >= _FAR and as_shared <= _NEAR and not _suggests_seconds(name, amounts):
        raise ValueError(problem)
    warn(f"--vary {problem}")


def _suggests_seconds(name: str, amounts: Sequence[tuple[float, str]]) -> bool:
    """Return whether the default or the order, as in ``10ms,1``, shows that bare numbers mean seconds."""
    default = getattr(Settings.lan(), name)
    bare = [number for number, unit in amounts if not unit]
    seconds = [number * parse_seconds(f"1{unit or 's'}") for number, unit in amounts]
    rises_only_so = _rises(seconds) and not _rises(number for number, _ in amounts)
    return default in bare or (rises_only_so and max(bare) < _FAR * (default or inf))


def _rises(numbers: Iterable[float]) -> bool:
    return all(first < second for first, second in pairwise(numbers))


def _measure_gap(some: Sequence[float], others: Sequence[float]) -> float:
    """Return the smallest factor between two groups of positive numbers."""
    return min(max(pair) / min(pair) for pair in product(some, others))


def combine(axes: Sequence[Sequence[Changes]]) -> list[Variant]:
    """Return each combination of the axes once. Raises RapidError if two axes have the same setting."""
    _require_distinct([name for axis in axes for name in axis[0]], RapidError)
    variants = {}
    for parts in product(*axes):
        given = {name: value for part in parts for name, value in part.items()}
        changes = _scale_watermarks(given) | given
        variant = Variant({name: changes[name] for name in KINDS if name in changes})
        variants[str(variant)] = variant
    return list(variants.values())


def require_valid(variants: Sequence[Variant], factors: Iterable[float]) -> None:
    """Raise RapidError, which names every variant that is invalid with one of these factors of ``--slow``."""
    problems: dict[str, str] = {}
    for factor, variant in product(sorted({1.0, *factors}), variants):
        try:
            slow_settings(factor, 0, variant.changes)
        except SettingsError as problem:
            problems.setdefault(str(variant), f"{problem}" + f" (slowed {factor:g}x)" * (factor != 1))
    if problems:
        lines = "".join(f"\n  {label}: {problem}" for label, problem in problems.items())
        raise RapidError(
            f"--vary: {len(problems)} of {len(variants)} combinations are invalid, so nothing has run:{lines}"
            "\nList settings that depend on each other together, as in --vary k/h/l=5/4/2,10/9/3"
        )


def _scale_watermarks(given: Changes) -> dict[str, int]:
    """Return H and L in the defaults' proportion to a given K. The default H would not even fit a small K."""
    if "k" not in given:
        return {}
    k, usual = given["k"], Settings.lan()
    high = given.get("h", max(1, k * usual.h // usual.k))
    return {"h": high, "l": max(1, min(high, -(-k * usual.l // usual.k)))}


def _require_distinct(names: Sequence[str], error: type[Exception]) -> None:
    for name in names:
        if names.count(name) > 1:
            raise error(f"the setting {name} is varied twice; list all its values in one --vary")
