"""Runs a test's coroutine where the runtime lives: gRPC wants a loop that is not closed under it."""

import asyncio
import functools
from collections.abc import Callable, Coroutine

from rapid._member.process.loop_thread import loop_thread


def on_library_loop(test: Callable[..., Coroutine[None, None, None]]) -> Callable[..., None]:
    @functools.wraps(test)
    def run(*args: object, **kwargs: object) -> None:
        home = loop_thread()
        loop = home.enter()
        try:
            asyncio.run_coroutine_threadsafe(test(*args, **kwargs), loop).result(60)
        finally:
            home.leave()

    return run
