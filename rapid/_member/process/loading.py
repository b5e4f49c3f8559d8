"""Imports the runtime without blocking the application's event loop."""

import asyncio
from collections.abc import AsyncIterator
from concurrent.futures import Future
from contextlib import asynccontextmanager
from importlib import import_module

from rapid._base.concurrency.futures import uncancellable_future
from rapid._member.process.environment import environment
from rapid.errors import StateError


@asynccontextmanager
async def loaded(module: str) -> AsyncIterator[None]:
    """Import a module on the library's thread, and keep that thread running during the ``async with``.

    The caller's event loop continues meanwhile: importing gRPC and the modules that use it takes up to 0.25
    s. Raises what the import raises, and :class:`StateError` when that thread cannot run.
    """
    # the caller may stop waiting, but that does not interrupt the import
    done: Future[None] = uncancellable_future()

    def lost(error: BaseException | None) -> None:
        if not done.done():
            done.set_exception(error or StateError("the process has crashed"))

    def load() -> None:
        try:
            import_module(module)
        except BaseException as error:
            lost(error)
        else:
            if (gil := getattr(asyncio.get_running_loop(), "gil", None)) is not None:
                gil.meter.restart()  # the import was neither a pause nor a wait for the GIL
            done.set_result(None)

    found = environment().library_loop()
    found.enter(lost).call_soon_threadsafe(load)
    try:
        await asyncio.wrap_future(done)
        yield
    finally:
        found.leave(lost)
