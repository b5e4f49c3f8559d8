"""The unpatched clock, selector and locks, regardless of what the application patches and when.

freezegun, gevent and eventlet replace attributes of the standard modules. The library uses private copies of
those modules, which are not in ``sys.modules``, so it needs to know neither the patches nor their order.
"""

import builtins
import os
from importlib import import_module
from importlib.util import module_from_spec
from types import ModuleType
from typing import TYPE_CHECKING, Any

__all__ = ["Lock", "RLock", "select", "selectors", "system", "thread", "time"]


def load_copy(name: str, **imports: object) -> ModuleType:
    """Load a private copy of a standard module, whose imports use the modules in ``imports`` first."""

    def find(wanted: str, *arguments: Any) -> object:
        return imports.get(wanted) or __import__(wanted, *arguments)

    spec = import_module(name).__spec__
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    if imports:
        vars(module)["__builtins__"] = {**vars(builtins), "__import__": find}
    spec.loader.exec_module(module)
    return module


if TYPE_CHECKING:
    import _thread as thread
    import os as system
    import select
    import selectors
    import time
    from threading import Lock, RLock
else:
    system = import_module(os.name)  # the module in C behind `os`, which nobody patches
    thread, time, select = load_copy("_thread"), load_copy("time"), load_copy("select")
    selectors = load_copy("selectors", select=select)
    # these block all greenlets of a thread, so never wait for anything while holding one
    Lock, RLock = thread.allocate_lock, thread.RLock

monotonic, sleep, get_ident = time.monotonic, time.sleep, thread.get_ident
