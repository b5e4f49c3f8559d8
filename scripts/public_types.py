"""Check that type checkers know every type of the public API, also those that infer less than mypy.

``python -m scripts.public_types`` runs basedpyright in the active environment, where the library is
installed.
"""

import importlib
import json
import subprocess
import sys
from typing import Any

from docs.generate.source import resolve

MODULES = (
    "rapid",
    "rapid.blocking",
    "rapid.declarative",
    "rapid.discovery",
    "rapid.errors",
    "rapid.integrations.asgi",
    "rapid.integrations.fastapi",
    "rapid.integrations.grpc_channel",
    "rapid.integrations.health",
    "rapid.integrations.opentelemetry",
    "rapid.integrations.prometheus",
    "rapid.simulation",
    "rapid.testing",
)
"""The modules of the reference."""


def public_names() -> tuple[str, ...]:
    """The names of the public API, and those under which its classes are defined."""
    names = set()
    for module in map(importlib.import_module, MODULES):
        own = [
            name
            for name, value in vars(module).items()
            if getattr(value, "__module__", "") == module.__name__
        ]
        for name in getattr(module, "__all__", own):
            found = getattr(module, name)
            names.add(f"{module.__name__}.{name}")
            if isinstance(found, type):
                # __module__ names the public module, but pyright reports a class where it is defined
                names.add(f"{_find_home(module.__name__, name)}.{found.__qualname__}")
    return tuple(sorted(names))


def _find_home(module: str, name: str) -> str:
    definition = resolve(module, name)
    return module if definition is None else definition.module


def incomplete(symbols: list[dict[str, Any]], public: tuple[str, ...]) -> list[str]:
    """The public symbols whose types are not known, or differ between type checkers."""
    members = tuple(f"{name}." for name in public)
    return [
        "\n  ".join([symbol["name"], *(one["message"] for one in symbol["diagnostics"])])
        for symbol in symbols
        if (not symbol["isTypeKnown"] or symbol["isTypeAmbiguous"])
        and (symbol["name"] in public or symbol["name"].startswith(members))
    ]


def main() -> int:
    """Print what is incomplete; 1 if anything is."""
    command = ["basedpyright", "--verifytypes", "rapid", "--ignoreexternal", "--outputjson"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    symbols = json.loads(done.stdout).get("typeCompleteness", {}).get("symbols", [])
    if not symbols:
        print(f"basedpyright has found no package rapid in this environment: {done.stderr}", file=sys.stderr)
        return 1
    found = incomplete(symbols, public_names())
    print("\n".join(found) or "the types of the public API are complete")
    if found:
        hint = "to see what makes a module incomplete: basedpyright --verifytypes MODULE --ignoreexternal"
        print(hint, file=sys.stderr)
    return bool(found)


if __name__ == "__main__":
    sys.exit(main())
