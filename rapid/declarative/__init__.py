"""Placement declared in SQL: constraints and objectives over tables, solved by OR-tools.

Solving needs the extra ``declarative``; following a plan does not. ``import rapid`` does not load it.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from rapid._base.values import name_exports
from rapid.declarative.errors import DataError, Infeasible, PolicyError, SolveTimeout, Superseded
from rapid.declarative.placed import Placed
from rapid.errors import MissingExtraError

if TYPE_CHECKING:
    from rapid.declarative.context import placed_shards
    from rapid.declarative.model import Model
    from rapid.declarative.placement import Placement
    from rapid.declarative.plan import Move, Objective, Plan
else:
    _MODULES = {
        "Model": "model",
        "Placement": "placement",
        "Move": "plan",
        "Objective": "plan",
        "Plan": "plan",
        "placed_shards": "context",
    }

    def __getattr__(name: str) -> object:
        # lazily: the agent reads placements without the solver's packages
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        try:
            return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
        except ModuleNotFoundError as missing:
            raise MissingExtraError(__name__, "declarative", missing.name) from missing


__all__ = [
    "DataError",
    "Infeasible",
    "Model",
    "Move",
    "Objective",
    "Placed",
    "Placement",
    "Plan",
    "PolicyError",
    "SolveTimeout",
    "Superseded",
    "placed_shards",
]
name_exports(__name__)
