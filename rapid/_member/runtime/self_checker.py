"""Runs the application's check of its own member at intervals."""

import asyncio
import inspect
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial
from logging import WARNING

from rapid._base.callables import seems_async
from rapid._base.concurrency.calling import attempt
from rapid._base.concurrency.futures import resolve, uncancellable_future
from rapid._base.log import log
from rapid._member.runtime.sickness import REASON_LIMIT, SelfCheck, Sickness
from rapid._member.transport.daemon_thread import on_daemon_thread
lazy from rapid._member.runtime.driver import Driver

FIRST_WAIT = 5.0
LONGEST_WAIT = 300.0
"""The least and the most seconds to wait for a timed-out call of the check before another call is made. The
time doubles with each call that never ends, so that few threads pile up."""


@dataclass(eq=False)
class _Call:
    """One call of the application's check. The loop that runs the check sets the last two fields."""

    began: float
    task: asyncio.Task[str | None] | None = None
    is_on_thread: bool = False


class SelfChecker:
    """Runs the application's health check of its own member periodically, and decides whether it is sick.

    The timeout runs on the library's thread, so a blocked event loop of the application fails the check.

    Args:
        check: The function and its timing.
        driver: The member's driver, which listens.
        home: The event loop on which the function is awaited; None for the library's.
        judged: Gets the reason why the member is sick, or None, after each check, on the library's thread.
    """

    def __init__(
        self,
        check: SelfCheck,
        driver: Driver,
        home: asyncio.AbstractEventLoop | None,
        judged: Callable[[str | None], None],
    ) -> None:
        self.has_judged: Future[None] = uncancellable_future()
        """A future that is done after the first check, or when the member ends before that."""
        self._check, self._driver, self._judged = check, driver, judged
        self._loop = driver.transport.loop
        self._home = home or self._loop
        self._context = copy_context()
        self._sickness = Sickness(check)
        self._timer: asyncio.TimerHandle | None = None
        self._postponed: asyncio.TimerHandle | None = None
        self._began = 0.0
        self._is_awaited = self._is_stopped = False
        self._newest: _Call | None = None
        """The newest call of the check, while it is running."""
        self._running: dict[_Call, None] = {}
        self._patience = FIRST_WAIT

    def begin(self) -> None:
        """Begin a check. Each check schedules the next."""
        if self._is_stopped:
            return
        self._began = self._loop.time()
        if self._home.is_closed():
            self._record("the event loop that started the member is closed, so the check cannot run")
            return
        late, check = self._newest, self._check
        # a thread cannot be cancelled, and a check that waits for it would count one slow call twice
        if late is not None and late.is_on_thread and not self._sickness.reason:
            hung_at = late.began + check.timeout + check.hung_after
            self._postponed = self._loop.call_later(max(0.0, hung_at - self._began), self._resume)
            return
        self._timer = self._loop.call_later(check.timeout, self._time_out)
        self._is_awaited = True
        if late is None:
            self._launch()
        elif self._began - late.began >= max(self._patience, check.timeout + check.hung_after):
            self._patience = min(2 * self._patience, LONGEST_WAIT)
            self._launch()

    def stop(self) -> None:
        """End the checks, because the member has ended."""
        self._is_stopped, self._is_awaited = True, False
        for timer in filter(None, (self._timer, self._postponed)):
            timer.cancel()
        for call in self._running:
            self._call_home(partial(self._cancel, call))
        resolve(self.has_judged, None)

    def _resume(self) -> None:
        """Begin a postponed health check, because the overdue previous one has ended or counts as hung."""
        self._newest = self._postponed = None
        self.begin()

    def _launch(self) -> None:
        call = self._newest = _Call(self._began)
        self._running[call] = None
        self._call_home(partial(self._start, call))

    def _call_home(self, function: Callable[[], None]) -> None:
        with suppress(RuntimeError):  # the next check reports a closed loop
            self._home.call_soon_threadsafe(function, context=self._context.copy())

    def _on_end(self, call: _Call, failure: str | None) -> None:
        del self._running[call]
        if call is not self._newest:
            return
        self._newest, self._patience = None, FIRST_WAIT
        if self._postponed is not None:
            self._postponed.cancel()
            self._resume()
        elif self._is_awaited and call.began == self._began:
            self._record(failure)
        elif self._is_awaited:  # this check has waited for a call that has timed out
            self._launch()

    def _time_out(self) -> None:
        call, failure = self._newest, f"the check did not finish within {self._check.timeout:g} s"
        assert call is not None, "a check either makes a call or waits for one"
        self._call_home(partial(self._cancel, call))
        if call.began != self._began:
            failure += f", and its call is still running after {self._loop.time() - call.began:.0f} s"
        self._record(failure, timed_out=True)

    def _record(self, failure: str | None, *, timed_out: bool = False) -> None:
        self._is_awaited = False
        if self._timer is not None:
            self._timer.cancel()
        self._driver.count("self_checks_passed" if failure is None else "self_checks_failed")
        before, local = self._sickness.reason, str(self._driver.transport.me)
        self._sickness.record(failure and _shorten(failure), self._loop.time())
        reason = self._sickness.reason
        if reason and not before:
            log.report(WARNING, "the member fails its self-check", local=local, reason=reason)
        elif before and not reason:
            log.info("the member passes its self-check again", local=local)
        # start the next check early, so that a hanging service is found as soon as a failing one
        lead = self._check.timeout if timed_out and self._sickness.has_failed_once else 0.0
        pause = self._began + self._check.interval - lead - self._loop.time()
        self._timer = self._loop.call_later(max(0.0, pause), self.begin)
        self._judged(reason)
        resolve(self.has_judged, None)

    # the remaining methods run on the home loop

    def _start(self, call: _Call) -> None:
        def report(task: asyncio.Task[str | None]) -> None:
            failure = "the check was interrupted" if task.cancelled() or task.exception() else task.result()
            self._driver.call(partial(self._on_end, call, failure))

        call.task = self._home.create_task(self._find_failure(call), name="rapid self-check")
        call.task.add_done_callback(report)

    def _cancel(self, call: _Call) -> None:
        # the task of a thread goes on, so that its end is known
        if call.task is not None and (self._is_stopped or not call.is_on_thread):
            call.task.cancel()

    async def _find_failure(self, call: _Call) -> str | None:
        answer, error = await attempt(self._call, call)
        if isinstance(error, KeyboardInterrupt | SystemExit):
            raise error
        if error is not None:
            return f"{type(error).__name__}: {error}".removesuffix(": ")
        if isinstance(answer, bool):
            return None if answer else "the check returned False"
        return f"the check returned {type(answer).__name__}; it must return True or False"

    async def _call(self, call: _Call) -> object:
        function = self._check.function
        if seems_async(function) or self._driver.environment.is_virtual:
            answer: object = function()
        else:
            call.is_on_thread = True
            try:
                answer = await on_daemon_thread(
                    partial(copy_context().run, _call_plain, function), of_application=True
                )
            finally:
                call.is_on_thread = False
        return await answer if inspect.isawaitable(answer) else answer


def _call_plain(function: Callable[[], object]) -> object:
    try:
        return function()
    except BaseException as error:
        if isinstance(error, Exception) and not isinstance(error, StopIteration):
            raise
        raise RuntimeError(f"the check raised {error!r}") from error  # a future cannot carry these


def _shorten(reason: str) -> str:
    line = "".join(letter if letter.isprintable() else " " for letter in reason[:REASON_LIMIT])
    return line.encode()[:REASON_LIMIT].decode(errors="ignore")
