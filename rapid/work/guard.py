"""Checks the lease before each step of exclusive work, and of the tasks that it creates."""

from __future__ import annotations

import asyncio
import sys
from collections import Counter
from collections.abc import Callable, Coroutine, Generator
from contextvars import Context
from functools import cached_property
from typing import Any, TypeVar, cast

from rapid.runtime.lease import Lease, current

Result = TypeVar("Result")
Task = asyncio.Task[Any]
Factory = Callable[..., Any]

CANCELLATION_TURNS = 8
"""Turns of the event loop in which a cancellation reaches a task from its parent."""


class WorkLease(Lease):
    """The lease on one item."""

    cancels_children: bool
    """Whether all tasks that the work creates end with the lease, also those that it does not wait for."""

    @cached_property
    def passing_on(self) -> Counter[int]:
        """The number of paused tasks at each depth that are about to pass a cancellation on."""
        return Counter()

    def stop(self, task: Task) -> bool:
        """Interrupt the work, because a task is due without a lease. Return whether the work had lasted."""
        raise NotImplementedError

    def unfinished(self) -> list[Task]:
        """Return the tasks of the work's functions that have not ended yet."""
        raise NotImplementedError

    def strayed(self, task: Task) -> None:
        """Take note of a task that goes on without the lease."""
        raise NotImplementedError

    @property
    def duration(self) -> float:
        """The seconds of a whole lease."""
        raise NotImplementedError

    def __enter__(self) -> WorkLease:
        return self  # the block keeps it renewed


class _Wrapper(Coroutine[Any, Any, Result]):
    """Stands between a task and its coroutine."""

    def __init__(self, coroutine: Coroutine[Any, Any, Result]) -> None:
        self._coroutine = coroutine

    def send(self, value: Any = None) -> Any:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()

    def __next__(self) -> Any:
        return self.send(None)

    def __await__(self) -> Generator[Any, Any, Result]:
        return self  # it has all methods of a generator

    def __getattr__(self, name: str) -> Any:
        return getattr(self._coroutine, name)  # for the repr of a task, debuggers and anyio


class _Deferred(_Wrapper[Result]):
    """Takes no step while its task is being created."""

    created = False

    def send(self, value: Any = None) -> Any:
        return self._coroutine.send(value) if self.created else None


def start_task(
    loop: asyncio.AbstractEventLoop, coroutine: Coroutine[Any, Any, Result], context: Context | None = None
) -> asyncio.Task[Result]:
    """Create a task of the library. It begins in a later turn of the loop, also under an eager factory."""
    if loop.get_task_factory() is None:
        return loop.create_task(coroutine, context=context)
    deferred = _Deferred(coroutine)
    task = loop.create_task(deferred, context=context)
    deferred.created = True
    return task


class Guarded(_Wrapper[Result]):
    """Runs a coroutine, and cancels its task when the lease has ended before one of its steps.

    A process that was stopped, or whose event loop was blocked, continues where it was. The library's timers
    have no precedence then, so a cancellation from outside would come too late.

    During each step the loop has a task factory that guards the new tasks too. Between the steps it has its
    own, so the rest of the program never meets ours.
    """

    def __init__(self, coroutine: Coroutine[Any, Any, Result], lease: WorkLease, depth: int = 0) -> None:
        super().__init__(coroutine)
        self._depth = depth
        """The number of tasks between the work's function and this one."""
        self._lease: WorkLease | None = lease
        """None once the lease has ended: the clean-up may take further steps."""

    def send(self, value: Any = None) -> Any:
        return self._step(self._coroutine.send, value)

    def throw(self, *error: Any) -> Any:
        return self._step(self._coroutine.throw, *error)

    def _step(self, resume: Callable[..., Any], *arguments: Any) -> Any:
        if (lease := self._lease) is None:
            return resume(*arguments)
        if not lease.valid and (task := asyncio.current_task()) is not None:
            self._lease = None
            return self._step_without_lease(lease, task, resume, arguments)
        loop = asyncio.get_running_loop()
        found = loop.get_task_factory()
        # an eager task takes its first step within its parent's, and finds the parent's factory
        factory = _create_guarding_factory(getattr(found, "guarded_factory", found), self._depth + 1)
        loop.set_task_factory(factory)
        try:
            return resume(*arguments)
        finally:
            if loop.get_task_factory() is factory:
                loop.set_task_factory(found)

    def _step_without_lease(
        self, lease: WorkLease, task: Task, resume: Callable[..., Any], arguments: tuple[Any, ...]
    ) -> Any:
        if not lease.stop(task):
            lease.strayed(task)
            return resume(*arguments)
        # Yield instead of the step, and asyncio throws the error next. `asyncio.timeout()`, task groups and
        # locks clean up only after a real cancellation of their task.
        task.cancel()
        return None


def create_guarded_task(coroutine: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
    """Create a task that the lease of the present context cancels, although the work has not started it."""
    lease = current.get()
    assert isinstance(lease, WorkLease), "the context is that of exclusive work"
    return asyncio.create_task(Guarded(coroutine, lease))


class _Child(Guarded[Result]):
    """A task that exclusive work has created. Without a lease it pauses, and is not cancelled.

    Whoever waits for the task, such as its task group, passes on the cancellation of the work during that
    pause. A task that gets none belongs to the process, like the sender of a client, and goes on.
    """

    _paused: Coroutine[Any, Any, Result] | None = None

    def _step_without_lease(
        self, lease: WorkLease, task: Task, resume: Callable[..., Any], arguments: tuple[Any, ...]
    ) -> Any:
        lease.stop(task)
        paused, thrown = self._coroutine, arguments if resume == self._coroutine.throw else None
        self._paused = paused
        self._coroutine = _continue_after(_pause(lease, task, self._depth), paused, thrown)
        return self._coroutine.send(None)

    def __getattr__(self, name: str) -> Any:
        # a warning must name the application's function; anyio cancels only a task that looks started
        is_own = self._paused is None or name == "cr_suspended"
        return getattr(self._coroutine if is_own else self._paused, name)


async def _pause(lease: WorkLease, task: Task, depth: int) -> asyncio.CancelledError | None:
    """Wait until the work has ended or has cancelled this task, and return that cancellation."""
    cancellation = None
    try:
        if not task.cancelling() and (functions := lease.unfinished()):
            # with a limit, because their clean-up may need this task
            await asyncio.wait(functions, timeout=lease.duration)
    except asyncio.CancelledError as error:
        cancellation = error
    # The task's own timeout may have cancelled it, and would turn that into an error that the task handles.
    # So the cancellation of its parent, and of each task above that, gets time to arrive as well.
    turns = 0
    lease.passing_on[depth] += 1
    while turns < CANCELLATION_TURNS and lease.unfinished():
        turns = 0 if any(count and at < depth for at, count in lease.passing_on.items()) else turns + 1
        try:
            await asyncio.sleep(0)
        except asyncio.CancelledError as error:
            cancellation = error
    lease.passing_on[depth] -= 1
    if not (task.cancelling() or lease.valid):
        lease.strayed(task)
    return cancellation


async def _continue_after(
    pause: Coroutine[Any, Any, asyncio.CancelledError | None],
    paused: Coroutine[Any, Any, Result],
    thrown: tuple[Any, ...] | None,
) -> Result:
    """Await the pause, and then go on with a coroutine whose step was due, with an error or without."""
    try:
        cancellation = await pause
    except GeneratorExit:
        paused.close()
        raise
    return await _Resumed(paused, thrown if cancellation is None else (cancellation,))


class _Resumed(_Wrapper[Result]):
    """Goes on with a suspended coroutine, into which it first throws an error, if there is one."""

    def __init__(self, coroutine: Coroutine[Any, Any, Result], error: tuple[Any, ...] | None) -> None:
        super().__init__(coroutine)
        self._error = error

    def send(self, value: Any = None) -> Any:
        error, self._error = self._error, None
        return self._coroutine.send(value) if error is None else self._coroutine.throw(*error)


def _guard(coroutine: Any, context: Context | None, depth: int) -> Any:
    lease = current.get() if context is None else context.get(current)
    if (
        not isinstance(lease, WorkLease)
        or not asyncio.iscoroutine(coroutine)
        or isinstance(coroutine, _Wrapper)
    ):
        return coroutine
    return (Guarded if lease.cancels_children else _Child)(coroutine, lease, depth)


def _create_guarding_factory(found: Factory | None, depth: int) -> Factory:
    """Return a task factory that guards the tasks of exclusive work, on top of the loop's own."""
    factory: Any
    if sys.version_info >= (3, 12) and (construct := _find_eager_constructor(found)) is not None:
        # anyio recognises an eager factory by its code, and then calls the constructor to start tasks lazily
        factory = asyncio.create_eager_task_factory(
            lambda coro, **options: construct(_guard(coro, options.get("context"), depth), **options)
        )
    else:

        def factory(loop: asyncio.AbstractEventLoop, coro: Any, **options: Any) -> Any:
            coro = _guard(coro, options.get("context"), depth)
            return asyncio.Task(coro, loop=loop, **options) if found is None else found(loop, coro, **options)

    factory.guarded_factory = found
    return cast(Factory, factory)


def _find_eager_constructor(factory: Any) -> Factory | None:
    """Return the argument with which ``asyncio.create_eager_task_factory`` has made a factory, if it has."""
    eager = getattr(asyncio, "eager_task_factory", None)
    if eager is None or getattr(factory, "__code__", None) is not eager.__code__:
        return None
    constructor: Factory = factory.__closure__[0].cell_contents
    return constructor
