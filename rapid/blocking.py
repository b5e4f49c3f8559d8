"""The library for threads: what :mod:`rapid` has for event loops, with calls that wait."""

from __future__ import annotations

import asyncio
import threading
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from os import PathLike
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, NoReturn, Self, TypeVar

from rapid import cluster, deprecated
from rapid.arguments import require_callable
from rapid.durations import Duration, to_seconds
from rapid.errors import SettingsError, StateError, WaitTimeout
from rapid.locking.blocking import locks
from rapid.log import log
from rapid.messaging.blocking import messages
from rapid.overlay.member import Endpoint, Member, NodeId
from rapid.runtime.feed import Reader
from rapid.runtime.lease import Lease
from rapid.runtime.options import AnyFailureDetector
from rapid.settings import Settings
from rapid.views.hashing import Key, RingKey, Where
from rapid.views.ring_changes import Keys, MakeRing, RingChange, RingFollower
from rapid.views.status import MemberStatus
from rapid.views.token import FencingToken
from rapid.views.view import Change, View

if TYPE_CHECKING:
    from datetime import datetime, tzinfo

    from rapid.runtime.health_checks import HealthCheck
    from rapid.runtime.seeds import SeedProvider
    from rapid.transport.tls import TLS
    from rapid.views.lock_status import LockStatus
    from rapid.views.work_status import WorkStatus
    from rapid.work.on_thread import OnThread
    from rapid.work.placed_changes import Place
    from rapid.work.schedule_status import ScheduleStatus

__all__ = ["Changes", "Cluster", "locks", "messages", "schedule", "shards", "singleton"]

Result = TypeVar("Result")
BUSY = "this thread runs an event loop, which the call would block: use rapid.Cluster there"


class Cluster:
    """Membership of one cluster, for one process life, used by any number of threads.

    It takes the arguments of :class:`rapid.Cluster` and does what that does, but its calls block until they
    are done; Ctrl-C interrupts them. ``health_check`` and a function that gives ``seeds`` are async
    functions all the same: they run on the library's thread.

    Calls that block raise :class:`StateError` on a thread that runs an event loop, which they would stop. All
    calls do after a fork: make a Cluster in each worker process, and start none before.
    """

    def __init__(
        self,
        listen: str | Endpoint,
        *,
        seeds: Iterable[str | Endpoint] | SeedProvider = (),
        metadata: Mapping[str, str] | None = None,
        votes: bool = True,
        settings: Settings | None = None,
        advertise: str | Endpoint | None = None,
        failure_detector: AnyFailureDetector | None = None,
        health_check: HealthCheck | None = None,
        tls: TLS | None = None,
        rejoin: bool = True,
        merge: bool | None = None,
        bootstrap_expect: int = 1,
        cluster_id: str | None = None,
        cluster_name: str = "",
        state: str | PathLike[str] | None = None,
    ) -> None:
        self._cluster = cluster.Cluster(
            listen,
            seeds=seeds,
            metadata=metadata,
            votes=votes,
            settings=settings,
            advertise=advertise,
            failure_detector=failure_detector,
            health_check=health_check,
            tls=tls,
            rejoin=rejoin,
            merge=merge,
            bootstrap_expect=bootstrap_expect,
            cluster_id=cluster_id,
            cluster_name=cluster_name,
            state=state,
        )

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Leave and close; after an error in the block, and with ``state``, only close. Nothing happens in a
        forked child."""
        if isinstance(error, GeneratorExit):  # unlike a coroutine, a thread can wait for the end
            kind = error = trace = None
        if self._cluster._is_mine:
            self._run(lambda: self._cluster.__aexit__(kind, error, trace))

    def __repr__(self) -> str:
        return repr(self._cluster)

    def __reduce__(self) -> NoReturn:
        self._cluster.__reduce__()

    def bind(self) -> Endpoint:
        """As :meth:`rapid.Cluster.bind`."""
        return self._run(self._cluster.bind)

    def start(self) -> View:
        """As :meth:`rapid.Cluster.start`."""
        try:
            return self._run(self._cluster.start)
        except (KeyboardInterrupt, SystemExit) as error:
            # it may have come just after the member had joined
            end = type(error), error, None
            self._run(lambda: self._cluster.__aexit__(*end))
            raise

    def leave(self) -> None:
        """As :meth:`rapid.Cluster.leave`."""
        self._run(self._cluster.leave)

    def update(
        self,
        *,
        metadata: Mapping[str, str] | None = None,
        votes: bool | None = None,
        timeout: Duration | None = None,
    ) -> View:
        """As :meth:`rapid.Cluster.update`."""
        return self._run(lambda: self._cluster.update(metadata=metadata, votes=votes, timeout=timeout))

    def release_seat(self, endpoint: str | Endpoint, *, timeout: Duration | None = None) -> View:
        """As :meth:`rapid.Cluster.release_seat`."""
        return self._run(lambda: self._cluster.release_seat(endpoint, timeout=timeout))

    def force_new_cluster(self) -> View:
        """As :meth:`rapid.Cluster.force_new_cluster`."""
        return self._run(self._cluster.force_new_cluster)

    def close(self) -> None:
        """As :meth:`rapid.Cluster.close`; the iterations and the subscribers' threads end."""
        self._run(self._cluster.close)

    @property
    def view(self) -> View:
        """As :attr:`rapid.Cluster.view`; it never blocks."""
        return self._cluster.view

    @property
    def status(self) -> MemberStatus:
        """As :attr:`rapid.Cluster.status`; it never blocks."""
        return self._cluster.status

    @property
    def me(self) -> Member | None:
        """As :attr:`rapid.Cluster.me`; it never blocks."""
        return self._cluster.me

    def is_leader(self, *, role: str | None = None, where: Where | None = None, name: str = "") -> bool:
        """As :meth:`rapid.Cluster.is_leader`; it never blocks."""
        return self._cluster.is_leader(role=role, where=where, name=name)

    @property
    def endpoint(self) -> Endpoint:
        """As :attr:`rapid.Cluster.endpoint`; it never blocks."""
        return self._cluster.endpoint

    @property
    def settings(self) -> Settings:
        """As :attr:`rapid.Cluster.settings`; it never blocks."""
        return self._cluster.settings

    @property
    def node_id(self) -> NodeId:
        """As :attr:`rapid.Cluster.node_id`; it never blocks."""
        return self._cluster.node_id

    @property
    def stats(self) -> Counter[str]:
        """As :attr:`rapid.Cluster.stats`; it never blocks."""
        return self._cluster.stats

    @property
    def lease(self) -> Lease:
        """As :attr:`rapid.Cluster.lease`; it never blocks.

        On the thread on which :class:`singleton` or :class:`shards` has called a function, it is the lease of
        that work. Pass it on to other threads that take part.
        """
        return self._cluster.lease

    @property
    def work(self) -> tuple[WorkStatus, ...]:
        """As :attr:`rapid.Cluster.work`; it never blocks."""
        return self._cluster.work

    def survey_work(self, timeout: Duration = 2.0) -> dict[Endpoint, tuple[WorkStatus, ...] | None]:
        """As :meth:`rapid.Cluster.survey_work`."""
        return self._run(lambda: self._cluster.survey_work(timeout))

    def survey_locks(self, timeout: Duration = 2.0) -> dict[Endpoint, tuple[LockStatus, ...] | None]:
        """As :meth:`rapid.Cluster.survey_locks`."""
        return self._run(lambda: self._cluster.survey_locks(timeout))

    def schedules(self, timeout: Duration = 2.0) -> tuple[ScheduleStatus, ...]:
        """As :meth:`rapid.Cluster.schedules`."""
        return self._run(lambda: self._cluster.schedules(timeout))

    def reset_schedule(self, name: str) -> None:
        """As :meth:`rapid.Cluster.reset_schedule`."""
        self._run(lambda: self._cluster.reset_schedule(name))

    def delete_schedule(self, name: str) -> None:
        """As :meth:`rapid.Cluster.delete_schedule`."""
        self._run(lambda: self._cluster.delete_schedule(name))

    def wait_for(
        self,
        size: int | None = None,
        *,
        timeout: Duration | None = None,
        predicate: Callable[[View], bool] | None = None,
    ) -> View:
        """As :meth:`rapid.Cluster.wait_for`; the predicate is called on this thread."""
        return self._run(lambda: self._cluster.wait_for(size, timeout=timeout, predicate=predicate))

    def changes(self, timeout: Duration | None = None) -> Changes:
        """Iterate over the changes, as :meth:`rapid.Cluster.changes` does, waiting for each.

        Any number of iterators at once, each for one thread.

        Args:
            timeout: Seconds to wait for a change; None for ever. When none has come, :class:`WaitTimeout` is
                raised, and the iterator can be used further: nothing is missed.

        Raises:
            StateError: :meth:`start` has not returned.
        """
        timeout = to_seconds("timeout", timeout)
        self._cluster.view  # noqa: B018 - refuses when there is none
        return Changes(self._cluster, timeout)

    def ring_changes(self, keys: Keys[Key], *, ring: MakeRing = View.ring) -> Iterator[RingChange[Key]]:
        """As :meth:`rapid.Cluster.ring_changes`, waiting for each; the look-ups are done on this thread."""
        changes = self.changes()
        return _ring_changes(changes, RingFollower(self.endpoint, keys, ring))

    def subscribe(self, callback: Callable[[Change], object]) -> Callable[[], None]:
        """Call back with every change, in order, and with the newest view first; before :meth:`start`, too.

        The callback runs on a thread of its own, which ends with the member. What it raises is logged and
        counted.

        Args:
            callback: A function of a change.

        Returns:
            A function that ends the subscription. A call that is under way is not interrupted.

        Raises:
            StateError: The process can start no thread.
        """
        require_callable("callback", callback, "a function of a change")
        changes = Changes(self._cluster)

        def follow() -> None:
            try:
                for change in changes:
                    try:
                        callback(change)
                    except BaseException as error:
                        self._cluster._feed.callback_failed(callback, error)
            except StateError as error:
                log.error("a subscription has ended", reason=str(error))

        try:
            threading.Thread(target=follow, name="rapid subscriber", daemon=True).start()
        except RuntimeError as error:
            changes.close()
            raise StateError(f"a subscriber's thread cannot be started: {error}") from error
        return changes.close

    def _run(self, call: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        """Await the call on an event loop that lives as long as it does; Ctrl-C cancels it."""
        self._cluster._require_same_process()
        _require_no_loop()
        return asyncio.run(call())


class Changes(Reader):
    """An iterator over changes, in order, that waits for each; for one thread at a time.

    Up to 1024 changes are kept for a slow reader. When there are more, all of them are replaced by one
    :class:`ViewGap` with the newest view, and more changes follow that. The
    iteration ends when the member is closed, or with :meth:`close`, which any thread may call; it
    raises :class:`StateError` when the member failed, and after a fork, and :class:`WaitTimeout` when no
    change has come within the timeout, if there is one.
    """

    def __init__(self, of: cluster.Cluster, timeout: float | None = None) -> None:
        of._require_same_process()
        self._cluster = of
        self._timeout = timeout
        super().__init__(of._feed)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        # the feed's lock may have been held by another thread when the process was forked
        self._cluster._require_same_process()
        _require_no_loop()
        until = None if self._timeout is None else time.monotonic() + self._timeout
        while True:
            with self._feed.lock:
                change = self.take()
                if change is not None:
                    return change
                if self.ended:
                    raise StopIteration
                woken = threading.Event()
                self.call_when_woken(woken.set)
            try:
                left = None if until is None else min(threading.TIMEOUT_MAX, until - time.monotonic())
                if not woken.wait(None if left is None else max(0.0, left)):
                    raise WaitTimeout(
                        f"timed out after {self._timeout} s waiting for a change; the iteration can go on"
                    )
            finally:
                # Ctrl-C may end the wait
                self.stop_waiting(woken.set)

    def close(self) -> None:
        """End the iteration. Any thread may call this. Idempotent."""
        self._cluster._require_same_process()
        super().close()


class _Block:
    """A block whose functions run on threads, when its asynchronous counterpart says so."""

    def __init__(self, of: cluster.Cluster, terms: AbstractAsyncContextManager[object]) -> None:
        from rapid.work.loop_block import LoopBlock

        self._cluster = of
        self._block = LoopBlock(terms)

    def __enter__(self) -> Self:
        self._cluster._require_same_process()
        _require_no_loop()
        self._block.enter()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Have all calls end, and wait until they have. Nothing happens in a forked child."""
        failure = self._block.exit() if self._cluster._is_mine else None
        if failure is not None and error is None:
            raise failure

    def _call(self, call: Callable[[], Coroutine[Any, Any, bytes]]) -> bytes:
        self._cluster._require_same_process()
        _require_no_loop()
        return self._block.call(call)


class singleton(_Block):  # noqa: N801 - it reads like a function: with blocking.singleton(...)
    """Run a function on the leader only: ``with blocking.singleton(cluster, run):``.

    This is :class:`rapid.singleton` for threads: ``run(token, stop)`` is called on a thread of its own, by
    the same rules. A thread cannot be cancelled, so ``run`` must return soon after ``stop`` is set::

        def run(token: rapid.FencingToken, stop: threading.Event) -> None:
            while not stop.wait(60.0):
                send_reports(token)

    With ``exclusive=True``, ``stop`` is set in time before the lease ends. A function that goes on for longer
    is logged and counted in ``stats`` as ``exclusive_overruns``. Before a step that cannot be undone, call
    ``cluster.lease.check()``.

    Args:
        cluster: The member, which must have started when the block is entered.
        run: The function, with the token of the view in which the call began, and a ``threading.Event``.
        role: As for :class:`rapid.singleton`, like all that follow.
        where: Only members for which this holds are eligible. It is called on the thread of the block.
        name: Each name has a leader of its own.
        stop_on_quorum_lost: Whether ``stop`` is set when the quorum is lost.
        retry: Seconds after which ``run`` is called again when it has raised, twice as long each time up to
            32 times that. With None it is not called again, and the block raises the error at its end.
        grace: Seconds that ``run`` may take to return once ``stop`` is set. With ``exclusive`` it has until
            the lease ends.
        exclusive: Whether ``run`` begins only when it runs nowhere else.
        handle: ``handle(payload, token) -> bytes`` answers :meth:`call`, on a thread for each call.
        drain: A function with the arguments of ``run``, which is called before ``stop`` of ``run`` is set.
        save: ``save() -> bytes`` returns the state for the next owner.
        restore: ``restore(state)`` runs before ``run`` and any call.
        handoff_timeout: Seconds for the last calls and ``drain``; ``save`` gets as long again.
        move_after: The number of failures in a row after which the work moves to another member.
        hung_after: As for :class:`rapid.shards`. It watches the thread of the block, not the functions.
        move_when_hung: Whether the work moves to other members then.
        successor_timeout: Seconds for which saved state waits when no other member has entered the block.

    Raises:
        SettingsError: An argument is not valid.
        StateError: The block is entered before the member has started, a second time, or on a thread that
            runs an event loop.
    """

    def __init__(
        self,
        cluster: Cluster,
        run: Callable[[FencingToken, threading.Event], object] | None = None,
        *,
        role: str | None = None,
        where: Where | None = None,
        name: str = "",
        stop_on_quorum_lost: bool = True,
        retry: Duration | None = 1.0,
        grace: Duration = 5.0,
        exclusive: bool = False,
        handle: Callable[[bytes, FencingToken], bytes] | None = None,
        drain: Callable[[FencingToken, threading.Event], object] | None = None,
        save: Callable[[], bytes | None] | None = None,
        restore: Callable[[bytes | None], object] | None = None,
        handoff_timeout: Duration | None = None,
        move_after: int | None = None,
        hung_after: Duration = 10.0,
        move_when_hung: bool = False,
        successor_timeout: Duration | None = None,
    ) -> None:
        from rapid.work import singleton as leadership  # imported lazily for a faster start

        member = _member(cluster)
        self._singleton = leadership.singleton(
            member,
            _on_thread("run", run),
            role=role,
            where=where,
            name=name,
            stop_on_quorum_lost=stop_on_quorum_lost,
            retry=retry,
            grace=grace,
            exclusive=exclusive,
            handle=_on_thread("handle", handle, stops=False),
            drain=_on_thread("drain", drain),
            save=_on_thread("save", save, stops=False),
            restore=_on_thread("restore", restore, stops=False),
            handoff_timeout=handoff_timeout,
            move_after=move_after,
            hung_after=hung_after,
            move_when_hung=move_when_hung,
            successor_timeout=successor_timeout,
        )
        super().__init__(member, self._singleton)

    @property
    def token(self) -> FencingToken | None:
        """The token that ``run`` was called with; None while it does not run."""
        return self._singleton.token

    def owner(self) -> Member | None:
        """As :meth:`rapid.singleton.owner`; it never blocks."""
        return self._singleton.owner()

    def call(self, payload: bytes, timeout: Duration | None = 10.0) -> bytes:
        """As :meth:`rapid.singleton.call`."""
        return self._call(lambda: self._singleton.call(payload, timeout))


class shards(_Block, Generic[Key]):  # noqa: N801 - it reads like a function: with blocking.shards(...)
    """Run a function for each shard that this member owns: ``with blocking.shards(cluster, names, run):``.

    This is :class:`rapid.shards` for threads: for each shard, ``run(shard, token, stop)`` is called on a
    thread of its own, by the same rules. **No two members ever run it for the same shard at the same time**,
    as long as ``run`` returns soon after ``stop`` is set. A function that goes on when the lease has ended is
    logged and counted in ``stats`` as ``exclusive_overruns``::

        def run(shard: str, token: rapid.FencingToken, stop: threading.Event) -> None:
            while not stop.wait(1.0):
                take_next_order(shard, token)

    Before a step that cannot be undone, call ``cluster.lease.check()``.

    Args:
        cluster: The member, which must have started when the block is entered.
        names: The shards, their number, or the async function that places them, as for
            :class:`rapid.shards`.
        run: The function, with a shard, the token of the newest view, and a ``threading.Event``.
        name: As for :class:`rapid.shards`, like all that follow.
        ring: Makes the ring of a view. It is called on the thread of the block.
        even: Whether the members' numbers of shards differ by at most one.
        handle: ``handle(shard, payload, token) -> bytes`` answers :meth:`call`. Each call has a thread of its
            own, so protect shared state with a lock.
        drain: A function with the same arguments. It is called on another thread before ``stop`` of ``run``
            is set, and that waits until it has returned. Its own ``stop`` is set after ``handoff_timeout``.
        save: ``save(shard) -> bytes`` returns the state for the next owner.
        restore: ``restore(shard, state)`` runs before ``run`` and any call.
        handoff_timeout: Seconds for the last calls and ``drain``; ``save`` gets as long again.
        retry: Seconds after which ``run`` is called again when it has raised, twice as long each time up to
            32 times that. With None it is not called again, all shards end, and the block raises the error at
            its end.
        move_after: The number of failures in a row after which the work moves to another member.
        hung_after: As for :class:`rapid.shards`. It watches the thread of the block, not the functions.
        move_when_hung: Whether the work moves to other members then.
        successor_timeout: Seconds for which saved state waits when no other member has entered the block.

    Raises:
        SettingsError: An argument is not valid.
        StateError: The block is entered before the member has started, a second time, or on a thread that
            runs an event loop.
    """

    def __init__(
        self,
        cluster: Cluster,
        names: Iterable[Key] | int | Place[Key],
        run: Callable[[Key, FencingToken, threading.Event], object] | None = None,
        *,
        name: str = "",
        ring: MakeRing = View.ring,
        even: bool = False,
        handle: Callable[[Key, bytes, FencingToken], bytes] | None = None,
        drain: Callable[[Key, FencingToken, threading.Event], object] | None = None,
        save: Callable[[Key], bytes | None] | None = None,
        restore: Callable[[Key, bytes | None], object] | None = None,
        handoff_timeout: Duration | None = None,
        retry: Duration | None = 1.0,
        move_after: int | None = None,
        hung_after: Duration = 10.0,
        move_when_hung: bool = False,
        successor_timeout: Duration | None = None,
    ) -> None:
        from rapid.work import shards as sharding  # imported lazily for a faster start

        member = _member(cluster)
        self._shards = sharding.shards(
            member,
            names,
            _on_thread("run", run),
            name=name,
            ring=ring,
            even=even,
            handle=_on_thread("handle", handle, stops=False),
            drain=_on_thread("drain", drain),
            save=_on_thread("save", save, stops=False),
            restore=_on_thread("restore", restore, stops=False),
            handoff_timeout=handoff_timeout,
            move_after=move_after,
            hung_after=hung_after,
            move_when_hung=move_when_hung,
            successor_timeout=successor_timeout,
            retry=retry,
        )
        super().__init__(member, self._shards)

    @property
    def running(self) -> tuple[Key, ...]:
        """The shards for which ``run`` runs here."""
        return self._shards.running

    def owner(self, shard: Key) -> Member | None:
        """As :meth:`rapid.shards.owner`; it never blocks."""
        return self._shards.owner(shard)

    def shard_of(self, key: RingKey) -> Key:
        """As :meth:`rapid.shards.shard_of`; it never blocks."""
        return self._shards.shard_of(key)

    def call(self, shard: Key, payload: bytes, timeout: Duration | None = 10.0) -> bytes:
        """As :meth:`rapid.shards.call`."""
        return self._call(lambda: self._shards.call(shard, payload, timeout))


def _on_thread(name: str, function: Callable[..., object] | None, *, stops: bool = True) -> OnThread | None:
    """Return an async function that runs this one on a thread; ``stops`` passes it the event."""
    from rapid.work.on_thread import OnThread

    return None if function is None else OnThread(name, function, "a function", stops=stops)


class schedule(_Block):  # noqa: N801 - it reads like a function: with blocking.schedule(...)
    """Start a job once in the cluster for each tick: ``with blocking.schedule(cluster, job, every=60):``.

    This is :class:`rapid.schedule` for threads, with the same arguments. ``job(tick, token)`` is called on a
    thread of its own. A job that takes long should accept a third argument, ``stop``: a ``threading.Event``
    that is set when the job must return because its lease, ``timeout`` or ``handoff_timeout`` ends.
    """

    def __init__(
        self,
        cluster: Cluster,
        job: Callable[[datetime, FencingToken], object]
        | Callable[[datetime, FencingToken, threading.Event], object],
        *,
        every: Duration | None = None,
        cron: str | None = None,
        name: str | None = None,
        timezone: str | tzinfo = "UTC",
        max_lateness: Duration = 60.0,
        timeout: Duration | None = None,
        at_least_once: bool = False,
        role: str | None = None,
        where: Where | None = None,
        handoff_timeout: Duration = 10.0,
    ) -> None:
        from rapid.work import schedule as scheduling
        from rapid.work.on_thread import OnThread, requires_arguments
        from rapid.work.schedule_job import choose_name

        member = _member(cluster)
        self._schedule = scheduling.schedule(
            member,
            OnThread("job", job, "a function of a tick and a token", stops=requires_arguments(job, 3)),
            every=every,
            cron=cron,
            name=choose_name(name, job),
            timezone=timezone,
            max_lateness=max_lateness,
            timeout=timeout,
            at_least_once=at_least_once,
            role=role,
            where=where,
            handoff_timeout=handoff_timeout,
        )
        super().__init__(member, self._schedule)

    def owner(self) -> Member | None:
        """Return the member that runs the job according to the newest view, or None when there is none."""
        return self._schedule.owner()


def _member(of: Cluster) -> cluster.Cluster:
    """Return the asynchronous member behind a blocking one."""
    if not isinstance(of, Cluster):
        raise SettingsError(
            "cluster",
            f"expected a rapid.blocking.Cluster, not {of!r}; for asyncio use rapid.shards or rapid.singleton",
        )
    return of._cluster


def _require_no_loop() -> None:
    """Raise StateError on a thread that runs an event loop."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return
    raise StateError(BUSY)


def _ring_changes(changes: Changes, follower: RingFollower[Key]) -> Iterator[RingChange[Key]]:
    try:
        for change in changes:
            if (moved := follower.follow(change)) is not None:
                yield moved
    finally:
        changes.close()


deprecated.install(__name__)
