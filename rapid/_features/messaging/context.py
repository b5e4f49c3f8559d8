"""The context manager ``rapid.messages``."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack
from contextvars import copy_context
from itertools import chain
from math import inf
from typing import Any, Self, override

from rapid._base.arguments import require_whole
from rapid._base.callables import require_function
from rapid._base.concurrency.calling import attempt
from rapid._base.concurrency.futures import resolve, submit
from rapid._base.concurrency.tasks import is_cancelled
from rapid._base.isolation import isolate
from rapid._base.log import log
from rapid._base.values import named_in
from rapid._features.messaging.exchange import Exchange
from rapid._features.messaging.inbox import Inbox
from rapid._features.messaging.ledger import Ledger
from rapid._features.messaging.watch import Watch
from rapid._features.work.calls import check_bytes
from rapid._features.work.on_thread import OnThread
from rapid._member.runtime.services import services_of
from rapid._member.runtime.services.calls import find_caller
from rapid._member.runtime.services.loop_watch import LoopWatch
from rapid._member.runtime.services.stop import POLL, Stop, handler_task
from rapid.cluster import Cluster
from rapid.durations import Duration, to_seconds
from rapid.errors import (
    CallError,
    HandlerError,
    NotExecuted,
    ServiceAbsent,
    SettingsError,
    StateError,
    WaitTimeout,
)
from rapid.overlay.member import Endpoint, Member, as_endpoint
from rapid.views.view import Evicted, QuorumLost, ViewChange, ViewGap
lazy from rapid import Changes

QUEUE_LIMIT = 64 * 1024 * 1024
NAME_LIMIT = 255
"""The maximum length of a topic's name in bytes."""
ERROR_LIMIT = 1000
"""The maximum number of characters of a handler's exception that are sent to the caller."""
GREETING_TIMEOUT = 1.0
"""Seconds that entering waits for a member that does not answer."""
EXIT_TIMEOUT = 2.0
"""Seconds that the exit waits for listeners that make no progress, and for cancelled handlers."""
WARNING_INTERVAL = 10.0
"""The minimum time in seconds between two warnings of one kind. The counters still count every event."""

_RESULT, _RAISED = b"\0", b"\1"
_ANY_PROCESS = bytes(16)

type Handler = Callable[[Member, bytes], Awaitable[bytes | None] | bytes | None]
"""Takes the sender and the payload of a message or a call. For a call, it returns the response."""


def require_name(field: str, name: object, prefix: str = "") -> None:
    """Raise :class:`SettingsError` unless ``prefix + name`` is a valid name for a topic."""
    limit = NAME_LIMIT - len(prefix)
    if not isinstance(name, str) or not name.isprintable() or len(name.encode()) > limit:
        raise SettingsError(field, f"expected a printable string of at most {limit} bytes, got {name!r:.80}")


@named_in("rapid")
class messages:  # noqa: N801 - it reads like a function: async with rapid.messages(...)
    """Publish messages and send requests to the members on a topic. No lease or quorum is needed.

    A published message reaches each listener, this member included, **at most once and in its sender's
    order**. If a listener may have missed a message, its ``missed`` is called. ``docs/guides/messages.md``
    covers caches, limits and costs.

    **When missed is called.** To notice a sender that is cut off, each listener polls a few other members,
    its *neighbours*. Polls are rate-limited, so with more than 60 members ``missed`` may come later than this
    list says.

    - A queue reaches ``queue_limit``, or ``handle`` raises an exception: before the sender's next message.
    - A member does not answer the listener's polls: within 12 s, or 21 s if that member has not entered
      ``rapid.messages``, and then every 9 s.
    - A sender that is not a neighbour cannot reach the listener: within 12 s of its message. It takes 15 s if
      the sender's event loop is blocked, and 21 s if other members cannot warn the listener either.
    - A sender that has published before takes more than 1 s to answer a listener that is entering: before the
      sender's next message.
    - A sender exits its context before the listener has all its messages: when the listener next polls that
      sender.
    - A member fails, or leaves without first exiting a context of this name, even if it never entered one:
      when that member is removed, and again if it returns and messages are missing.
    - A listener joins from another cluster, whose messages this cluster did not receive: when that listener
      has joined.
    - The listener's own member is evicted, loses the quorum, skips views or is closed: immediately.

    After a member that is permanently cut off has been removed, listeners are not told about its later
    messages.

    **Entering and exiting.** Entering the context contacts every member, and waits up to 1 s for answers.
    Exiting refuses new calls, sends the remaining messages, and gives up on a listener that makes no progress
    for 2 s. These waits, and that for running handlers, share ``settings.stop_timeout``
    (``docs/reference/stops.md``), so flush a large backlog first.

    One sender's messages may share a task, so a late cancellation of that task fails the message that is then
    running.

    Args:
        cluster: The member, which must have started when the context is entered.
        name: The topic, of at most 255 bytes. A member can have only one open context with each name.
        handle: ``handle(sender, payload)``, async or plain, receives each published message and each call.
            Messages from one sender are handled sequentially; other senders' messages and calls run
            concurrently. Its result, bytes or None, is the response to a call. Without a handler, this member
            only sends.
        missed: A function without arguments, async or plain, that is called whenever messages may have been
            missed.
        queue_limit: The maximum number of bytes queued for sending. The same limit applies to the bytes
            queued for ``handle``. Each message counts 128 bytes more than its payload. Beyond the limit the
            oldest are dropped.

    Raises:
        SettingsError: An argument is not valid.
        StateError: The context is entered before the member has started, while it leaves, a second time, or
            while this member is in another context of this name. A client can only make calls, so it is
            refused a handler, and :meth:`publish`.
    """

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        handle: Handler | None = None,
        *,
        missed: Callable[[], object] | None = None,
        queue_limit: int = QUEUE_LIMIT,
    ) -> None:
        if not isinstance(cluster, Cluster):
            advice = "for threads use rapid.blocking.messages"
            raise SettingsError("cluster", f"expected a rapid.Cluster, not {cluster!r}; {advice}")
        require_name("name", name)
        if handle is not None:
            require_function("handle", handle, 2, "a function that takes a sender and a payload")
        if missed is not None:
            require_function("missed", missed, 0, "a function without arguments")
        require_whole("queue_limit", queue_limit, 1)
        self._cluster = cluster
        self._services = services_of(cluster)
        if handle is not None:
            self._services.refuse_client("cannot listen to messages")
        self._name = name
        self._handle = handle
        self._missed = missed
        self._queue_limit = queue_limit
        self._entered = self._open = self._has_stopped = False
        self._is_usable = asyncio.Event()
        """Set when entering ends. Until then a handler could not use the name that ``as`` binds."""
        self._following: asyncio.Task[None] | None = None
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._calls: dict[asyncio.Task[Any], Member] = {}
        """The handlers of calls, and their callers."""
        self._stop_serving: Callable[[], None] = lambda: None
        self._warned: dict[str, float] = {}

    @override
    def __repr__(self) -> str:
        return f"messages({self._name!r})"

    async def __aenter__(self) -> Self:
        if self._entered:
            raise StateError("this context can be entered only once; create a new one")
        services, service = self._services, f"publish:{self._name}"
        services.require_member()
        if services.is_client:  # it only makes calls, which need no exchange
            self._entered = self._open = True
            return self
        self._loop, self._variables = asyncio.get_running_loop(), copy_context()
        self._refusing: asyncio.Future[None] = self._loop.create_future()
        self._budget = (stop := services.shared(Stop)).find_budget(enters=True)
        me = Member(self._cluster.endpoint, self._cluster.node_id)
        self._inbox = Inbox(
            me, self._queue_limit, self._deliver, self._report_gap, self._spawn, self._is_stopped
        )
        with ExitStack() as stack:
            account = services.shared(Ledger).open(service, self._queue_limit)
            stack.callback(setattr, account, "is_open", False)
            listens = self._handle is not None
            self._exchange = Exchange(
                services, service, self._inbox, account, self._spawn, self._report_drop, listens=listens
            )
            stack.callback(services.calls.serve(service, self._exchange.answer))
            watch = Watch(services, alarms := f"alarm:{self._name}", self._exchange, self._inbox)
            if self._handle is not None:
                stack.callback(services.calls.serve(alarms, watch.answer))
                self._stop_serving = services.calls.serve(f"ask:{self._name}", self._answer)
                stack.callback(self._refuse_calls)
            stop.finishers[self._finish_while_open] = self._loop
            stack.callback(stop.finishers.pop, self._finish_while_open)
            stack.callback((changes := self._cluster.changes()).close)
            stack.callback(self._exchange.stop)
            stack.callback(LoopWatch(services, f"messages {self._name!r}").stop)
            self._served = stack.pop_all()  # all of them or none: a name may be taken
        self._entered = self._open = True
        self._following = self._spawn(self._follow(changes))
        self._spawn(watch.run())
        try:
            await self._exchange.greet(GREETING_TIMEOUT)
        except BaseException:
            await self._stop()
            raise
        self._inbox.entering = False
        self._is_usable.set()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *exception: object) -> None:
        """Send what was published, and let the handlers finish what has arrived."""
        self._open = False
        if kind is GeneratorExit or not self._services.is_mine:  # nothing can be awaited
            return
        if self._services.is_client:
            self._has_stopped = True
            return
        self._budget.begin_exit()
        self._refuse_calls()
        try:
            await self._exchange.finish(lambda: self._budget.limit(EXIT_TIMEOUT))
            self._served.close()  # first, so that no new handler starts while those that run may finish
            await self._finish_handlers(self._budget.limit(self._budget.call_time))
        finally:
            await self._stop(self._budget.limit(EXIT_TIMEOUT))
            self._budget.end_exit()

    def _refuse_calls(self) -> None:
        self._stop_serving()
        resolve(self._refusing, None)

    def _finish_while_open(self, work: list[Future[None]]) -> Future[None]:
        async def finish() -> None:
            await self._finish_handlers(self._budget.call_time)
            if work:
                await asyncio.wait(map(asyncio.wrap_future, work))
            await self._exchange.flush(EXIT_TIMEOUT)

        return submit(finish(), self._loop)

    async def _finish_handlers(self, seconds: float) -> None:
        """Wait for the handlers of messages, and of the calls whose callers can still get an answer."""
        self._refuse_calls()
        deadline = self._loop.time() + seconds
        leaving = self._services.shared(Stop).leaving_handlers
        while (left := deadline - self._loop.time()) > 0:
            view = () if self._services.closed else self._cluster.view
            calls = (call for call, caller in self._calls.items() if caller.client or caller in view)
            running = [task for task in (*self._inbox.tasks, *calls) if task not in leaving]
            if not running:
                return
            await asyncio.wait(running, timeout=min(left, POLL))

    @property
    def members(self) -> tuple[Member, ...]:
        """The members that listen on this topic, in view order, including any that have not answered yet.

        A client asks nobody, so it gets all members. :meth:`gather` leaves out those that do not listen.
        """
        if not self._open:
            return ()
        if self._services.is_client:
            return self._cluster.view.members
        peers, me = self._exchange.peers, self._cluster.endpoint

        def listens(member: Member) -> bool:
            if member.endpoint == me:
                return self._handle is not None
            peer = peers.get(member.endpoint)
            return peer is None or peer.member.node_id != member.node_id or (peer.present and peer.listens)

        return tuple(filter(listens, self._cluster.view.members))

    def publish(self, payload: bytes) -> None:
        """Send a message to all listeners, this member included. It never waits; any thread may call it.

        Raises:
            StateError: The context is not entered or is exiting, or the member is closed.
            TypeError: The payload is not bytes.
            ValueError: The payload exceeds 64 MiB.
        """
        self._require_running()
        self._exchange.publish(check_bytes("the payload", payload))

    def _send(self, payload: bytes) -> int:
        """Publish from the context's event loop, and return the message's number for :meth:`_confirm`."""
        self._require_running()
        return self._exchange.send(check_bytes("the payload", payload))

    async def _confirm(self, number: int, seconds: float, *, again: bool = False) -> list[Member]:
        return await self._exchange.confirm(number, seconds, again=again)

    def _is_confirmed(self) -> bool:
        return not self._exchange.find_behind()

    async def flush(self, timeout: Duration | None = 10.0) -> None:  # noqa: ASYNC109 - as in rapid.blocking
        """Wait until each listener has received all messages so far, or is gone. Use it for backpressure.

        Raises:
            WaitTimeout: A listener has not confirmed them in time. They are still being sent.
            StateError: The context is not entered, or has ended meanwhile.
        """
        timeout = to_seconds("timeout", timeout)
        self._require_open()
        self._services.refuse_client("cannot publish messages")
        if not await self._exchange.flush(inf if timeout is None else timeout):
            self._require_open()
            self._services.require_member()
            raise WaitTimeout(f"timed out after {timeout} s waiting for the listeners of {self!r}")

    async def call(
        self,
        member: Member | Endpoint | str,
        payload: bytes,
        timeout: Duration | None = 10.0,  # noqa: ASYNC109 - the error says whether the handler ran
    ) -> bytes:
        """Run the handler of one member, which may be this one, at most once, and return its response.

        Calls are not ordered, among each other or with published messages.

        Args:
            member: A :class:`Member`, which means exactly that process, or the address of a member.
            payload: The request, of at most 64 MiB.
            timeout: Seconds to wait; None for no timeout.

        Raises:
            CallError: As for :meth:`rapid.shards.call`. It is :class:`NotExecuted` if the member is not in
                the context.
            StateError: The context is not entered.
        """
        timeout = to_seconds("timeout", timeout)
        self._require_open()
        payload = check_bytes("the payload", payload)
        at, node_id = (
            (member.endpoint, member.node_id) if isinstance(member, Member) else (as_endpoint(member), None)
        )
        if (member if node_id else at) not in self._cluster.view:
            raise NotExecuted(f"the call to {at} was not executed: that member is not in the view")
        # with the node id, because another process may have taken that address by now
        head = bytes(node_id or _ANY_PROCESS)
        try:
            response = await self._services.calls.request(
                at, f"ask:{self._name}", payload, timeout, head=head
            )
        except ServiceAbsent:
            reason = f"that member has not entered {self!r} with a handler yet, or has exited it"
            raise ServiceAbsent(f"the call to {at} was not executed: {reason}") from None
        if response[:1] == _RESULT:
            return response[1:]
        raise HandlerError(f"the handler of {self!r} on {at} raised {response[1:].decode(errors='replace')}")

    async def gather(
        self,
        payload: bytes,
        timeout: Duration | None = 10.0,  # noqa: ASYNC109 - members that answer in time are still reported
        *,
        members: Iterable[Member] | None = None,
    ) -> dict[Member, bytes | CallError]:
        """Call all listeners concurrently, and return the response or the :class:`CallError` of each.

        Args:
            payload: The request, of at most 64 MiB.
            timeout: Seconds to wait for each member; None for no timeout.
            members: The members to call in place of the listeners. Each of them gets an entry.

        Raises:
            StateError: The context is not entered.
        """
        timeout = to_seconds("timeout", timeout)
        self._require_open()
        payload = check_bytes("the payload", payload)

        async def ask(member: Member) -> bytes | CallError:
            try:
                return await self.call(member, payload, timeout)
            except CallError as error:
                return error

        asked = self.members if members is None else tuple(members)
        return {
            member: outcome
            for member, outcome in zip(asked, await asyncio.gather(*map(ask, asked)), strict=True)
            if members is not None or not isinstance(outcome, ServiceAbsent)
        }

    def _require_open(self) -> None:
        self._services.require_same_process()
        if not self._open:
            if self._entered and (not self._has_stopped or self._tasks or self._calls):
                raise StateError(f"{self!r} is exiting: its last handlers still run, but nothing can be sent")
            raise StateError(f"{self!r} can be used only inside its context")

    def _require_running(self) -> None:
        self._require_open()
        self._services.refuse_client("cannot publish messages")
        if self._services.closed:
            raise StateError("the member is closed")

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(coroutine, context=self._variables.copy())
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    def _is_stopped(self) -> bool:
        """Return whether the context has ended, or a shutdown has cancelled all tasks of its loop."""
        return self._has_stopped or (self._following is not None and is_cancelled(self._following))

    async def _stop(self, seconds: float = EXIT_TIMEOUT) -> None:
        self._open, self._has_stopped = False, True
        self._served.close()
        if tasks := [*self._tasks, *self._calls]:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks, timeout=seconds)

    async def _follow(self, changes: Changes) -> None:
        try:
            async for change in changes:
                self._exchange.follow_view()
                match change:
                    case ViewChange(removed=removed):
                        for gone in removed:
                            is_me = gone.endpoint == self._cluster.endpoint  # the change Evicted reports that
                            if not (is_me or self._exchange.ends_without_loss(gone.member)):
                                self._inbox.remove(gone)
                    case ViewGap():
                        self._inbox.notify("this member has skipped views")
                    case Evicted():
                        self._inbox.notify("this member was evicted")
                    case QuorumLost():
                        self._inbox.notify("this member has lost the quorum")
        except StateError:  # the member has failed, and has logged why
            pass
        self._exchange.wake()
        if self._open:
            self._inbox.notify("this member is closed")

    async def _answer(self, at: Endpoint, request: bytes) -> bytes:
        sender, meant = find_caller(self._cluster.view, at), request[: len(_ANY_PROCESS)]
        if sender is None:
            raise NotExecuted(f"{at} is not in its view")
        if meant not in (_ANY_PROCESS, self._cluster.node_id):
            raise NotExecuted("another process has that address now")
        while self._budget.defers_calls and at != self._cluster.endpoint:
            await asyncio.wait([self._refusing], timeout=POLL)
            if self._refusing.done():
                raise NotExecuted("that member is stopping")
        task = asyncio.current_task()
        assert task is not None, "each request has a task"
        assert self._handle is not None, "only a context with a handler takes calls"
        self._calls[task] = sender
        handler_task.set(task)
        try:
            await self._is_usable.wait()
            with isolate():
                response, failure = await attempt(self._handle, sender, request[len(_ANY_PROCESS) :])
            if failure is not None:
                raise failure
            return _RESULT + (b"" if response is None else check_bytes("the response", response))
        except Exception as error:
            self._report_failure("calls_failed", error)
            return _RAISED + f"{type(error).__name__}: {error}"[:ERROR_LIMIT].encode(errors="replace")
        finally:
            del self._calls[task]

    def _deliver(self, sender: Member, payload: bytes, more: Iterator[bytes]) -> Awaitable[bool]:
        assert self._handle is not None, "only a context with a handler listens"
        if isinstance(self._handle, OnThread):
            return self._run(self._handle.call_each, sender, chain([payload], more))
        return self._run(self._handle, sender, payload)

    async def _report_gap(self, sender: Member, reason: str) -> None:
        # on a topic that carries only calls, a failure loses no message
        if self._handle is None or (self._missed is None and not self._inbox.has_publishers):
            return
        self._services.count("message_gaps")
        if self._may_warn("message_gaps"):
            log.warning(
                "messages may have been missed", block=repr(self), peer=str(sender.endpoint), reason=reason
            )
        if self._missed is not None:
            await self._run(self._missed)

    async def _run(self, function: Callable[..., object], *arguments: object) -> bool:
        """Call a function of the application, and return whether it has succeeded."""
        handler_task.set(asyncio.current_task())
        await self._is_usable.wait()
        with isolate():
            _, error = await attempt(function, *arguments)
        if error is None:
            return True
        if isinstance(error, KeyboardInterrupt | SystemExit) or self._is_stopped():
            raise error
        self._report_failure("messages_failed", error)
        return False

    def _report_drop(self, listener: Member, count: int) -> None:
        self._services.count("messages_dropped", count)
        if self._may_warn("messages_dropped"):
            log.warning(
                "a listener has not taken messages in time", block=repr(self), peer=str(listener.endpoint)
            )

    def _report_failure(self, counter: str, error: BaseException) -> None:
        self._services.count(counter)
        if self._may_warn(f"{counter} {type(error).__name__}"):
            log.report(logging.ERROR, "a handler of messages failed", block=repr(self), exc_info=error)

    def _may_warn(self, kind: str) -> bool:
        now = self._loop.time()
        if now < self._warned.get(kind, -inf) + WARNING_INTERVAL:
            return False
        self._warned[kind] = now
        return True
