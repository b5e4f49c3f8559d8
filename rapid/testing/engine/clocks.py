"""Makes the clocks of the module ``time`` show the virtual time of the process that reads them."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import ModuleType
from typing import Any

from rapid._member.process.environment import environment
from rapid.testing.engine.escapes import refuse

_UNTOUCHED = (sys.stdlib_module_names - {"time"}) | {"_pytest", "pytest_timeout", "rapid"}
"""Packages that are not patched: they import a clock by name for real waits, which must see real time."""


class _StandIn:
    """Replaces a function of ``time``. Code may keep it after the run, and then gets the real time.

    This is an object because a function would become a method when stored as a class attribute.
    """

    def __init__(self, name: str, virtual: Callable[..., object]) -> None:
        self.__name__ = name
        self.real = getattr(time, name)
        self._virtual = virtual

    def __call__(self, *arguments: float) -> object:
        process: Any = environment()
        if process.is_virtual and process.scheduler.patches_time and not process.scheduler.has_ended:
            return self._virtual(process, *arguments)
        return self.real(*arguments)


def _sleep(process: Any, seconds: float) -> None:
    if seconds:  # a loop that sleeps until a deadline would hang
        refuse(process.scheduler, "a real wait", "time.sleep() with patch_time=True")


_VIRTUAL: dict[str, Callable[..., object]] = {
    "time": lambda process: process.wall_clock_ns() / 1e9,
    "time_ns": lambda process: process.wall_clock_ns(),
    "monotonic": lambda process: process.machine.loop_time(),
    "monotonic_ns": lambda process: round(process.machine.loop_time() * 1e9),
    "sleep": _sleep,
}


@contextmanager
def patching_time() -> Iterator[None]:
    """Replace the clocks in ``time``, and in each module that has imported them by name."""
    stand_ins = [_StandIn(name, virtual) for name, virtual in _VIRTUAL.items()]
    try:
        _replace_globals({id(one.real): one for one in stand_ins})
        yield
    finally:
        _replace_globals({id(one): one.real for one in stand_ins})


def _replace_globals(by_identity: dict[int, object]) -> None:
    for name, module in list(sys.modules.items()):
        # vars() and isinstance() would load a lazy module
        if issubclass(type(module), ModuleType) and name.partition(".")[0] not in _UNTOUCHED:
            names = object.__getattribute__(module, "__dict__")
            for key, value in list(names.items()):
                if id(value) in by_identity:
                    names[key] = by_identity[id(value)]
