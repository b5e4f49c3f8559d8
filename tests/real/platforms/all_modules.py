"""A program: imports every module of the library, and prints how many there are."""

from importlib import import_module
from pkgutil import walk_packages

import rapid

NEEDS_NUMPY = "rapid.declarative"
"""Its solver needs numpy, which was built for the system that this runs on, and may not load."""
NEEDS_TORCH = "rapid._features.torchrun.handler"


def failed(name: str) -> None:
    """Raise what has been raised by the import of a package, unless numpy has."""
    if name != NEEDS_NUMPY:
        raise  # noqa: PLE0704 - it is called while the exception is handled


if __name__ == "__main__":
    names = [module.name for module in walk_packages(rapid.__path__, "rapid.", onerror=failed)]
    for name in names:
        if name not in (NEEDS_NUMPY, NEEDS_TORCH):
            import_module(name)
    print(len(names))
