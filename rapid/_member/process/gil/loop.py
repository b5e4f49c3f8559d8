"""The library's event loop, with a selector that measures how long its thread waits for the GIL."""

import socket
from collections.abc import Callable
from typing import Any, override

from rapid._base.concurrency.loop import CallOnThread, Loop
from rapid._base.concurrency.mailbox import find_running_loop
from rapid._base.log import log
from rapid._member.process.gil.selector import GilSelector


class GilLoop(Loop):
    """An event loop that measures how long its thread waits for the GIL, and shortens long waits."""

    def __init__(self, call_on_thread: CallOnThread) -> None:
        self.gil = GilSelector()
        super().__init__(call_on_thread, self.gil)
        if (own := getattr(self, "_ssock", None)) is not None:
            self.gil.signals.add(own)
        else:
            log.warning("a busy interpreter may delay the member longer", reason="asyncio has no _ssock")

    @override
    def add_reader(self, fd: Any, callback: Callable[..., object], *args: Any) -> None:  # type: ignore[override]  # its arguments are not checked
        if isinstance(fd, socket.socket):  # gRPC reads one byte there for each completed operation
            self.gil.signals.add(fd)
        super().add_reader(fd, callback, *args)

    @override
    def call_soon_threadsafe(self, callback: Callable[..., object], *args: Any, context: Any = None) -> Any:  # type: ignore[override]  # the same
        if find_running_loop() is self:  # waking itself would cost three system calls
            return self.call_soon(callback, *args, context=context)
        return super().call_soon_threadsafe(callback, *args, context=context)

    @override
    def run_forever(self) -> None:
        self.gil.start()
        try:
            super().run_forever()
        finally:
            self.gil.stop()
