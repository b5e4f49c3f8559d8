"""Finds out whether a suspended task waits inside the ``async with`` block of a context manager.

The task that has entered a block need not be inside it. A generator may have yielded to its reader, or an
``AsyncExitStack`` may have been passed on. A cancellation would then hit unrelated code, and never reach the
``__aexit__`` that converts it to an error.
"""

import dis
import gc
from collections.abc import Iterable
from contextlib import AsyncExitStack, _AsyncGeneratorContextManager
from functools import lru_cache
from itertools import pairwise
from types import AsyncGeneratorType, CodeType, CoroutineType, FunctionType
from typing import Any

_EXIT_ON_ERROR = ["PUSH_EXC_INFO", "WITH_EXCEPT_START", "GET_AWAITABLE"]
"""The first instructions of the exception handler of an ``async with`` statement."""
_WRAPPERS_AT_WORK = {
    _AsyncGeneratorContextManager.__aenter__.__code__,
    _AsyncGeneratorContextManager.__aexit__.__code__,
    AsyncExitStack.__aexit__.__code__,
}
"""Methods that pass an error on to the managers that their object has entered, as a statement does."""


def is_inside(manager: object, coroutines: Iterable[Any]) -> bool:
    """Return whether one of these suspended coroutines is in an ``async with`` that will exit ``manager``.

    A generator's block that contains a ``yield`` never counts, so the result does not depend on the moment.
    """
    for coroutine in coroutines:
        for depth, entered in enumerate(_list_entered(coroutine)):
            if _exits(entered, manager):
                frame = coroutine.ag_frame if isinstance(coroutine, AsyncGeneratorType) else None
                return frame is None or depth >= _count_yielding_blocks(frame.f_code, frame.f_lasti)
    return False


def _list_entered(coroutine: object) -> list[object]:
    """Return the managers that an error in a suspended coroutine would exit, the outermost first."""
    if isinstance(coroutine, CoroutineType) and coroutine.cr_code in _WRAPPERS_AT_WORK and coroutine.cr_frame:
        return [coroutine.cr_frame.f_locals["self"]]
    # each `async with` keeps `__aexit__` and its manager on the coroutine's stack
    return [
        manager
        for method, manager in pairwise(gc.get_referents(coroutine))
        if type(method) is FunctionType and method is getattr(type(manager), "__aexit__", None)
    ]


def _exits(outer: object, manager: object) -> bool:
    """Return whether the context manager ``outer`` is ``manager``, or wraps it."""
    wrappers = (type(manager), _AsyncGeneratorContextManager, AsyncExitStack)
    pending: list[Any] = [outer]
    seen: set[int] = set()
    while pending:
        found = pending.pop()
        if found is manager:
            return True
        if id(found) in seen:
            continue
        seen.add(id(found))
        if issubclass(type(found), _AsyncGeneratorContextManager):
            pending += _list_entered(found.gen)
        elif issubclass(type(found), AsyncExitStack):
            pending += [getattr(callback, "__self__", None) for _, callback in found._exit_callbacks]
        elif hasattr(type(found), "__aexit__"):
            pending += [value for value in _list_attributes(found) if issubclass(type(value), wrappers)]
    return False


def _list_attributes(holder: object) -> list[Any]:
    """Return the values that an object refers to, whether in slots or in a ``__dict__``."""
    values: list[Any] = []
    for found in gc.get_referents(holder):
        values += found.values() if type(found) is dict else [found]
    return values


@lru_cache(maxsize=256)
def _count_yielding_blocks(code: CodeType, position: int) -> int:
    """Return how many ``async with`` blocks around an instruction contain a ``yield``: the outermost ones."""
    bytecode: Any = dis.Bytecode(code)
    instructions = list(bytecode)
    names = [instruction.opname for instruction in instructions]
    exits = {first.offset for at, first in enumerate(instructions) if names[at : at + 3] == _EXIT_ON_ERROR}

    def find_blocks(offset: int) -> set[int]:
        """Follow an exception from handler to handler, and return those that exit a block."""
        for entry in bytecode.exception_entries:
            if entry.start <= offset < entry.end:
                return ({entry.target} & exits) | find_blocks(entry.target)
        return set()

    yielding: set[int] = set()
    for instruction in instructions:
        if instruction.opname == "YIELD_VALUE" and instruction.arg == 0:  # an await has 1
            yielding |= find_blocks(instruction.offset)
    return len(yielding & find_blocks(position))
