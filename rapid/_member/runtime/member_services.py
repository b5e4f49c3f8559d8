"""Implements :class:`rapid._member.runtime.services.Services`, which documents the methods."""

import os
from collections.abc import Callable, Coroutine
from functools import cached_property
from typing import Any, cast

from rapid._base.concurrency.originals import RLock
from rapid.errors import StateError
lazy from rapid._member.runtime.clients import NOT_A_MEMBER
lazy from rapid._member.runtime.clients.run import ClientRun
lazy from rapid._member.runtime.feed import Changes, Feed
lazy from rapid._member.runtime.member_run import MemberRun
lazy from rapid._member.runtime.options import Options
lazy from rapid._member.runtime.services import Services
lazy from rapid._member.runtime.services.agreed_values import ValueWriter
lazy from rapid._member.runtime.services.calls import Calls
lazy from rapid._member.runtime.services.setup import Setup
lazy from rapid.overlay.agreed_values import Value
lazy from rapid.overlay.member import Endpoint, NodeId
lazy from rapid.views.view import View


class MemberServices:
    """Tracks whether a member has started or closed, and forwards features' requests to its parts.

    It has no reference to the ``Cluster``, which must be able to warn when the application drops it.
    """

    def __init__(self, feed: Feed, listen: Endpoint, advertise: Endpoint | None, options: Options) -> None:
        self.settings = options.settings
        self.is_client = options.client
        self.has_started = False
        self.is_closing = False
        """Whether the member was told to close. ``closed`` becomes true later, when it has stopped."""
        self._feed = feed
        self._arguments = listen, advertise, options
        self._pid = os.getpid()
        self._run: MemberRun | ClientRun | None = None
        self._shared: dict[object, Any] = {}
        self._sharing = RLock()  # a factory may need another shared object

    def attach(self, run: MemberRun | ClientRun) -> None:
        """Store the started ``MemberRun``, and expose its parts directly, so that calls need no wrapper."""
        self._run, self.environment, self.lease = run, run.environment, run.lease
        self.call, self.call_later, self.count = run.call, run.call_later, run.count

    @cached_property
    def setup(self) -> Setup:
        return Setup(*self._arguments)

    @property
    def is_bound(self) -> bool:
        return self._run is not None and self._run.is_bound

    @property
    def view(self) -> View | None:
        return self._feed.view

    @property
    def closed(self) -> bool:
        return self._feed.closed

    @property
    def is_work_blocked(self) -> bool:
        return self._feed.conditions.blocked is not None

    @property
    def is_mine(self) -> bool:
        return os.getpid() == self._pid

    def require_same_process(self) -> None:
        if not self.is_mine:
            raise StateError(
                f"this Cluster was created by process {self._pid} and cannot be used after a fork; "
                f"create one in process {os.getpid()}, after the fork"
            )

    def require_view(self) -> View:
        self.require_same_process()
        if self._feed.view is None:
            raise StateError("there is no view before start() has returned")
        return self._feed.view

    def require_member(self) -> None:
        self.require_run()

    def require_bound(self) -> MemberRun | ClientRun:
        """Return the running member; raise StateError before its address is bound."""
        self.require_same_process()
        if self._run is None or not self._run.is_bound:
            raise StateError("the member does not listen yet; call start() or bind() first")
        return self._run

    def require_run(self, *, or_resuming: bool = False) -> MemberRun | ClientRun:
        """Return the running member; raise StateError before it has joined and after its end."""
        run = self.require_bound()
        if self.is_closing or self._feed.closed:
            raise StateError("the member is closed")
        if not (or_resuming and run.resumes):
            self.require_view()
        return run

    def refuse_client(self, limitation: str) -> None:
        if self.is_client:
            raise StateError(NOT_A_MEMBER.format(limitation))

    def require_node(self, limitation: str, *, or_resuming: bool = False) -> MemberRun:
        """Return the running member as :meth:`require_run` does, but refuse a client."""
        self.refuse_client(limitation)
        return cast("MemberRun", self.require_run(or_resuming=or_resuming))

    @cached_property
    def endpoint(self) -> Endpoint:
        return self._started_run.endpoint

    @property
    def node_id(self) -> NodeId:
        return self._started_run.node_id

    @cached_property
    def calls(self) -> Calls:
        return self._started_run.calls

    def changes(self, *, first: bool = False) -> Changes:
        return self._feed.reader(first=first)

    async def compare_and_set(self, name: str, expected: Value | None, data: bytes | None) -> Value | None:
        self.refuse_client("cannot change the cluster's records")
        return await self._writer.compare_and_set(self.require_view(), name, expected, data)

    def report(self, key: object, problem: str | None) -> None:
        _put(self._feed.conditions.problems, key, problem)

    def report_hang(self, key: object, problem: str | None) -> None:
        _put(self._feed.conditions.hangs, key, problem)

    def explain(self, problem: str, guess: str = "") -> str:
        return self._feed.explain(problem, guess)

    def before_leave(self, farewell: Callable[[], Coroutine[object, object, None]]) -> None:
        cast("MemberRun", self._started_run).farewells.add(farewell)

    def after_close(self, function: Callable[[], object]) -> None:
        self._feed.ended.add_done_callback(lambda _: function())

    def shared[Shared](self, factory: Callable[[Services], Shared]) -> Shared:
        with self._sharing:
            if factory not in self._shared:
                self._shared[factory] = factory(self)
            return cast("Shared", self._shared[factory])

    @cached_property
    def _started_run(self) -> MemberRun | ClientRun:
        # without the check for a fork: a forked worker may ask for the address of its parent's member
        return self._run if self._run is not None and self._run.is_bound else self.require_bound()

    @cached_property
    def _writer(self) -> ValueWriter:
        return ValueWriter(self._started_run, self._feed)


def _put(problems: dict[object, str], key: object, problem: str | None) -> None:
    if problem is None:
        problems.pop(key, None)
    else:
        problems[key] = problem
