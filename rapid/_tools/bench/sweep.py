"""The variants of ``--vary``: parses them, combines them and rejects invalid combinations."""

import math
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import Any, override

from rapid._member.configuration.values import KINDS, field_name, read_setting, suggest
from rapid._tools.bench.embedded.settings import slow_settings
from rapid.durations import parse_seconds
from rapid.errors import RapidError, SettingsError
from rapid.settings import Settings

type Changes = Mapping[str, Any]
"""Values of settings, by name."""
MAX_VARIANTS = 10_000
_EXAMPLE = "k=5,10,15 or, for settings that change together, k/h/l=5/4/2,10/9/3"
_AMOUNT = re.compile(r"(\d+\.?\d*|\.\d+)\s*([^\W\d]*)")


@dataclass(frozen=True, slots=True)
class Variant:
    """One combination of settings. ``str`` returns its label, which is empty if it changes none."""

    changes: Changes = field(default_factory=dict)

    @override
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
    """Return the values that one ``--vary`` lists. Raises ValueError, which names the cause."""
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
        if KINDS[name] is not int and _mixes_units(column):
            warn(
                f"--vary {name}={','.join(column)}: a number without a unit means seconds; "
                "give each value its unit"
            )
    return axis


def _mixes_units(values: Sequence[str]) -> bool:
    """Return whether a number without a unit accompanies another unit than seconds, as in ``50,200ms``."""
    units = {one[2] for one in map(_AMOUNT.fullmatch, values) if one and float(one[1])}
    return "" in units and any(parse_seconds(f"1{unit}") != 1 for unit in units - {""})


def combine(axes: Sequence[Sequence[Changes]]) -> list[Variant]:
    """Return each combination of the ``--vary`` values.

    Raises RapidError if a setting is varied twice, or if there are more than :data:`MAX_VARIANTS`.
    """
    _require_distinct([name for axis in axes for name in axis[0]], RapidError)
    if (count := math.prod(map(len, axes))) > MAX_VARIANTS:
        raise RapidError(f"--vary gives {count:,} combinations: expected at most {MAX_VARIANTS:,}")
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
            problems.setdefault(
                str(variant), f"{problem}" + (f" (slowed {factor:g}x)" if factor != 1 else "")
            )
    if problems:
        lines = "".join(f"\n  {label}: {problem}" for label, problem in problems.items())
        raise RapidError(
            f"--vary: {len(problems)} of {len(variants)} combinations are invalid, so nothing has run:{lines}"
            "\nList settings that depend on each other together, as in --vary k/h/l=5/4/2,10/9/3"
        )


def _scale_watermarks(given: Changes) -> dict[str, int]:
    """Return H and L, the report counts for stable and unstable subjects, scaled to a changed K (rings).

    They keep the defaults' proportion to K, because the default H would exceed a small K.
    """
    if "k" not in given:
        return {}
    k, usual = given["k"], Settings.lan()
    high = given.get("h", max(1, k * usual.h // usual.k))
    return {"h": high, "l": max(1, min(high, -(-k * usual.l // usual.k)))}


def _require_distinct(names: Sequence[str], error: type[Exception]) -> None:
    for name in names:
        if names.count(name) > 1:
            raise error(f"the setting {name} is varied twice; list all its values in one --vary")
