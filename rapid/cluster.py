"""One member of a cluster, as the application holds it."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from os import PathLike
from typing import TYPE_CHECKING

from rapid import __version__
from rapid import _deprecated as deprecated
from rapid._base.arguments import require_bool, require_whole
from rapid._base.callables import as_async, checked_plain, require_function
from rapid._member.runtime.advertise import as_advertised
from rapid._member.runtime.feed import Changes, Views
from rapid._member.runtime.lifetime import Lifetime
from rapid._member.runtime.options import AnyFailureDetector, Options, detector_factory
from rapid._member.runtime.seeds import as_seeds, is_wildcard, static
from rapid._member.runtime.services.inline import Inline, InlineSubscription
from rapid._member.runtime.services.lease import Lease, find_lease
from rapid._member.runtime.sickness import CheckFunction, SelfCheck
from rapid._member.runtime.subscription import Callback, ListCalls, Subscription, WatchCalls
from rapid.durations import Duration, require_seconds, to_seconds
from rapid.errors import (
    EndpointError,
    SettingsError,
    StateError,
    WaitTimeout,
)
from rapid.overlay.member import (
    ClusterId,
    Endpoint,
    Member,
    NodeId,
    as_endpoint,
    checked_metadata,
)
from rapid.settings import Settings
from rapid.views.differences import Differences
from rapid.views.hashing import Key, Where
from rapid.views.ring_changes import Keys, MakeRing, RingChange, RingFollower
from rapid.views.status import MemberState, MemberStatus
from rapid.views.view import QuorumLost, View, ViewChange

if TYPE_CHECKING:
    from rapid._member.runtime.health_checks import HealthCheck
    from rapid._member.runtime.seeds import SeedProvider
    from rapid._member.runtime.services.lease_client import LeaseClient
    from rapid._member.ticks.status import ScheduleStatus
    from rapid._member.transport.tls import TLS
    from rapid.views.lock_status import LockStatus
    from rapid.views.work_status import WorkStatus


class Cluster(Lifetime):
    """This process as a member of a cluster: start it, read its views, and leave.

    Use it as a context manager, ``async with Cluster(...) as cluster:``, or call :meth:`start` and
    :meth:`leave`. The process founds a new cluster if it has no seeds, or if it is the first seed and no
    other seed is in a cluster.

    The protocol runs on a thread of its own: an application that blocks its event loop stays a
    member. Everything here may be used from any event loop, but not across a fork.

    Args:
        listen: The address to serve on, as ``host:port``; port 0 picks a free port.
        seeds: Addresses to join through, ideally the same everywhere, or a function that lists them
            (see :mod:`rapid.discovery`). Names are resolved at each attempt, and each of their addresses is
            a seed.
        metadata: Attributes that all members can read, such as this member's role. :meth:`update` changes
            them.
        votes: Whether this member takes part in the agreement on views. By default all members do. If only a
            few vote, such as five, any number of the others may fail at once, because the quorum is a
            majority of the voters. A process without a vote needs seeds.
        settings: Timeouts and limits; :meth:`Settings.lan` by default.
        advertise: The address that other members reach this one at, where that differs from ``listen``. Its
            port 0 means the port listened on. ``"auto"`` selects the local address that routes to the seeds;
            :meth:`bind` raises :class:`BindError` when the seeds could reach no local address.
        failure_detector: Decides when a member that this one watches is faulty: :class:`WindowedDetector`
            (the default, as ``settings`` configure it), :class:`ConsecutiveDetector` or
            :class:`PhiAccrualDetector`, as a class or with arguments; a class of your own with ``record`` and
            ``faulty``; or a function that makes one of these.
        health_check: A function that returns whether a :class:`Member` is healthy. A member then
            counts as healthy when it has answered the protocol's own probe and this has returned True, within
            ``settings.probe_timeout``. It is awaited on the library's thread and must not block. Give it to
            all members, also those without a vote: any of them may be an observer.
        tls: Certificates for encrypted connections. Members with and without TLS cannot communicate.
        rejoin: Whether this member joins again after the cluster has removed it (see :class:`Evicted`).
            If that takes longer than ``settings.rejoin_timeout``, it is closed (see
            :class:`RejoinFailed`).
        merge: Whether this member moves to another cluster that outranks its own, once admitted there.
            By default it does when both have the same ``cluster_name``. Otherwise it moves only while it is
            alone or has just joined; in all other cases it stays in its cluster, which stops exclusive work,
            and :class:`OtherClusterFound` reports the other one.
        bootstrap_expect: How many processes must see each other before one of the seeds starts a cluster.
            This prevents two clusters when processes start simultaneously. :meth:`start` returns when the
            view holds that many, or at once in a cluster that was formed earlier.
        cluster_id: The id of the only cluster to join, in hex. A cluster that an operator has forced as its
            replacement is accepted too.
        cluster_name: A name of at most 255 bytes that all members must give. Processes with another name, or
            none, never become part of the cluster, even when an address or a list of seeds passes from one
            service to another.
        state: A file in which this member keeps its cluster, its consensus votes and its updates. A process
            that starts with the file continues as the same member: its first view is the one that it had, and
            it is neither ready nor the leader until a majority answers. If it was removed meanwhile, it joins
            the same cluster again, and :meth:`start` waits for that without ``settings.join_timeout``. A
            voter with this file never founds another cluster. Changes made with :meth:`update` survive a
            restart, unless the process starts with other ``metadata`` or ``votes`` than the last one.

            When its context or program ends, such a member closes without leaving, so the cluster survives a
            shutdown of all machines. Only :meth:`leave` leaves, and empties the file once the others have
            agreed.

            Each member needs a file of its own, on a local disk. The file is valid only for the same address,
            ``cluster_name`` and ``settings.k``. Never restore an older copy: the member could contradict its
            earlier votes.
        leave_at_sigterm: Whether this member leaves at a SIGTERM that the program neither handles nor
            ignores. The signal then ends the process; see ``settings.exit_timeout``.
            A call that holds the GIL delays both until it returns; with False, the process
            ends at once.
        self_check: A function without arguments that returns whether this process can do its work, or a
            :class:`SelfCheck` with other timing. While it fails, the member is *sick*: it keeps its vote, but
            hands off its work and is not ready, and rings and leaders skip it. :meth:`start` runs it first.
        announce_age: Whether this member tells the others in which view it joined, so that it can lead by
            ``view.leader(oldest=True)``. That takes one more view change after each of its joins.
        share_gil: Whether the library may shorten the interpreter's switch interval while the application
            starves its thread of the GIL. It never changes an interval that the application has set. False
            on one member applies to its whole process.

    Raises:
        EndpointError: An address is not valid.
        MetadataError: The metadata are not str to str, or too large.
        SettingsError: An option is out of range, or contradicts another one: ``cluster_id`` excludes
            ``merge`` and a ``bootstrap_expect`` above 1. ``cluster_id``, ``votes=False`` and a
            ``bootstrap_expect`` above 1 each need seeds.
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
        leave_at_sigterm: bool = True,
        self_check: CheckFunction | SelfCheck | None = None,
        announce_age: bool = False,
        share_gil: bool = True,
    ) -> None:
        own = as_endpoint(listen)
        advertised = as_advertised(advertise)
        options = Options(
            settings=Settings.lan() if settings is None else settings,
            metadata=checked_metadata({} if metadata is None else metadata),
            votes=votes,
            seeds=_seed_provider(seeds),
            failure_detector=None if failure_detector is None else detector_factory(failure_detector),
            health_check=health_check,
            tls=tls,
            rejoin=rejoin,
            merge=merge,
            bootstrap_expect=bootstrap_expect,
            cluster_id=None if cluster_id is None else _cluster_id(cluster_id),
            cluster_name=cluster_name,
            state=state,
            leave_at_sigterm=leave_at_sigterm,
            self_check=self_check if isinstance(self_check, SelfCheck | None) else SelfCheck(self_check),
            announce_age=announce_age,
            share_gil=share_gil,
            release=__version__,
        )
        if is_wildcard((known_as := advertised or own).host):
            raise EndpointError(
                f"{known_as}: other members cannot reach this address; "
                'pass `advertise` with one that they can reach, or with "auto"'
            )
        super().__init__(own, advertised, options)
        self._watches = WatchCalls(self._feed)

    async def bind(self) -> Endpoint:
        """Listen without joining yet.

        :meth:`start` does this as well. Call it earlier to learn which free port was chosen, or to shorten
        :meth:`start`. Until it joins, this process answers that it is in no cluster.

        Returns:
            The endpoint that the other members will know this one by.

        Raises:
            BindError: The address cannot be listened on. The member is closed then, as it is after a TLSError
                and when this is cancelled.
            TLSError: The certificates are not valid any more, or do not name this member.
            StateFileError: The file of ``state`` cannot be used.
            StateError: This was called before, or :meth:`start` was.
        """
        return await super().bind()

    async def start(self) -> View:
        """Join the cluster, or start a new one.

        When this fails or is cancelled, the member is closed. If the others had let it in, it leaves first,
        within ``settings.exit_timeout``, or stays a member with ``state``.

        Returns:
            The first view that this member is in, with at least ``bootstrap_expect`` members.

        Raises:
            BindError: The address cannot be listened on.
            TLSError: The certificates are not valid any more, or do not name this member.
            StateFileError: The file of ``state`` cannot be used.
            JoinError: No cluster admitted this member within ``settings.join_timeout`` of the first look-up
                of the seeds, or fewer than ``bootstrap_expect`` members were in it soon after.
            StateError: This was called before, or the process cannot start the threads that it needs.
        """
        return await super().start()

    async def leave(self) -> None:
        """Leave the cluster and close. Return when the others have agreed on a view without this member.

        A member with ``state`` leaves only with this call, which empties its file once the others have
        agreed. After a :class:`LeaveTimeout`, start it again and repeat the call.

        The member first hands off its exclusive work, which gets its ``handoff_timeout`` in full, and ends
        its singletons; so their functions must not call this. ``settings.leave_timeout`` limits each wait for
        the other members. Unless you have set it, a voter that the others need stays up to four times as
        long: 20 s, or 80 s with ``Settings.wan()``. A cancellation ends the hand-off, and leaves at most half
        of ``settings.exit_timeout`` for the agreement.

        A member that was never started, could not join or is already closed has no cluster to leave, so this
        call just closes it. Idempotent.

        Raises:
            LeaveTimeout: The others have not agreed within ``settings.leave_timeout``. The member is closed
                anyway.
            StateError: The member has failed, or was closed meanwhile.
        """
        await super().leave()

    async def close(self) -> None:
        """Stop at once without notifying the others, which detect a failure. Idempotent."""
        await super().close()
        await self._watches.finish()

    async def update(
        self,
        *,
        metadata: Mapping[str, str] | None = None,
        votes: bool | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - the calls of rapid.blocking cannot be cancelled
    ) -> View:
        """Change this member's metadata, or whether it votes.

        The members agree on it as they do on a join, so that all of them see it in the same view, with the
        leaders and rings that follow from it. Use it for rarely changing attributes, such as a role, a zone,
        a weight or that the member is draining. Do not use it for load figures: each update is a view change.

        While the quorum is lost, this call waits for it to return. A timeout or a cancellation does not
        withdraw the update. If the member is evicted meanwhile, it joins again with the update. If several
        updates are pending, the last one wins.

        Args:
            metadata: All of the new metadata, which replace the present ones; None keeps those.
            votes: Whether this member votes from then on; None keeps that as it is. A cluster always has a
                voter: when the last one gives up its vote, another member takes it over, and when all do so
                at once, one of them keeps it.
            timeout: Seconds to wait; None for no timeout.

        Returns:
            The first view that has the update, which may be the present one.

        Raises:
            MetadataError: The metadata are not str to str, or too large.
            StateError: This process is not a member, is leaving, or was closed meanwhile; it is the only
                member, which has to vote; or some members run a version of this library without updates.
            WaitTimeout: The members did not agree on the update in time.
        """
        timeout = to_seconds("timeout", timeout)
        if metadata is not None:
            metadata = checked_metadata(metadata)
        if votes is not None:
            require_bool("votes", votes)
        run = self._services.require_run()
        if self._feed.departs:
            raise StateError("the member is leaving")
        try:
            async with asyncio.timeout(timeout) as limit:
                return await asyncio.wrap_future(run.update(metadata, votes))
        except TimeoutError as error:
            if not limit.expired():
                raise
            problem = (
                f"timed out after {timeout} s waiting for the members to agree on the update; it may still"
                " be applied"
            )
            raise WaitTimeout(self._feed.explain(problem)) from error

    async def release_seat(
        self,
        endpoint: str | Endpoint,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as in update()
    ) -> View:
        """Stop counting a stopped voter for the quorum.

        A stopped voter with ``state`` keeps a *seat*, which means that it still counts for the quorum, while
        fewer than three others vote. Release the seat if the voter will not return; if it does after all, it
        joins as a new member. Call this on a voter.

        Args:
            endpoint: The address of the stopped voter.
            timeout: Seconds to wait; None for no timeout. A timeout does not withdraw the request.

        Returns:
            A view without the seat.

        Raises:
            EndpointError: The address is not valid.
            StateError: There is no such seat, this member does not vote or has no quorum, or some members run
                version 0.2.0 or older. Also when the voter has returned meanwhile.
            WaitTimeout: The voters have not agreed in time.
        """
        seat, timeout, run = (
            as_endpoint(endpoint),
            to_seconds("timeout", timeout),
            self._services.require_run(),
        )
        before = self.view.version
        await asyncio.wrap_future(run.release_seat(seat))
        view = await self.wait_for(
            predicate=lambda view: view.version > before and seat not in self._feed.conditions.seats,
            timeout=timeout,
        )
        if seat in view:
            raise StateError(f"{seat} has returned, and is a member again")
        return view

    async def force_new_cluster(self) -> View:
        """Continue as a new cluster with the members that this one reaches.

        Call this only when the majority is gone permanently. If the others still run, there are two clusters
        until the sides reach each other. The others then move to the new one, or are evicted if they have
        ``rejoin=False``.

        It also ends the wait of a new cluster that holds back exclusive work until more seeds have joined.

        It takes four ``settings.probe_timeout`` to find out which members are reachable. The new cluster has
        a new cluster id, and its versions continue those of the old one. A member that was evicted continues
        alone, and other evicted members then join it.

        Returns:
            The first view of the new cluster.

        Raises:
            QuorumError: A quorum answers and waits for no seeds, this member has to catch up first, or it is
                evicted and a member of some cluster answers. Nothing has changed.
            StateError: This process is not a member, or was closed meanwhile. Nothing has changed.
        """
        return await asyncio.wrap_future(self._services.require_run(or_resuming=True).force_new_cluster())

    @property
    def view(self) -> View:
        """The newest view; after the member has closed, its last view.

        Raises:
            StateError: :meth:`start` has not returned.
        """
        return self._services.require_view()

    @property
    def status(self) -> MemberStatus:
        """The member's state, its newest view, and why it is not healthy where that is known.

        It never blocks, and can be read on any thread, also before :meth:`start` and after the member has
        closed.
        """
        self._services.require_same_process()
        return self._feed.status

    @property
    def me(self) -> Member | None:
        """This process as a member of the newest view; None while it is not in a view."""
        return self._in_view(self.status)

    def is_leader(
        self,
        *,
        role: str | None = None,
        where: Where | None = None,
        name: str = "",
        oldest: bool = False,
        require_quorum: bool = False,
    ) -> bool:
        """Return whether this member leads the newest view, with the arguments of :meth:`View.leader`.

        False while it is not in a view, and after a start from a state file until a majority has answered.
        **By default a leader that is cut off stays one for the whole partition**, beside the new leader of
        the majority. For work that must never run twice, use :class:`rapid.singleton` with ``exclusive``.

        Args:
            role: As for :meth:`View.leader`. So are ``where``, ``name`` and ``oldest``.
            where: Only members for which this returns True are eligible.
            name: Each name has a leader of its own.
            oldest: Whether the eligible member that joined first leads.
            require_quorum: Whether the result is False from :class:`QuorumLost` until the quorum is back. A
                member needs more than ``settings.quorum_timeout`` to notice, so two leaders still overlap.

        Raises:
            SettingsError: ``oldest`` is set, but this member does not announce its age.
        """
        self._services.require_same_process()
        require_bool("oldest", oldest)
        require_bool("require_quorum", require_quorum)
        if oldest and not (self._options.announce_age or (self._run and self._run.lease.age.is_announced)):
            raise SettingsError(
                "oldest", "this member does not announce its age; create it with Cluster(announce_age=True)"
            )
        with self._feed.lock:
            status, confirmed = self.status, self._feed.conditions.confirmed
            # the status of a leaving member does not show it
            has_quorum = not any(isinstance(change, QuorumLost) for change in self._feed.since_view)
        me = self._in_view(status)
        return (
            confirmed
            and (has_quorum or not require_quorum)
            and me is not None
            and status.view is not None
            and status.view.leader(role=role, where=where, name=name, oldest=oldest) == me
        )

    def _in_view(self, status: MemberStatus) -> Member | None:
        if status.view is None or status.state in (MemberState.EVICTED, MemberState.CLOSED):
            return None
        member = status.view.member(self.endpoint)
        return member if member is not None and member.node_id == self.node_id else None

    @property
    def endpoint(self) -> Endpoint:
        """The address that the other members know this one by.

        Raises:
            StateError: The member does not listen yet.
        """
        return self._services.require_bound().endpoint

    @property
    def settings(self) -> Settings:
        """The settings that this member was given."""
        return self._options.settings

    @property
    def node_id(self) -> NodeId:
        """The identity of this process as a member. It has a new one after an eviction.

        A voter with ``state`` keeps it if fewer than three voters would remain without it.

        Raises:
            StateError: The member does not listen yet.
        """
        return self._services.require_bound().node_id

    @property
    def stats(self) -> Counter[str]:
        """A copy of the member's counters, such as messages sent, received, dropped and rejected."""
        self._services.require_same_process()
        counts = deprecated.Counts(self._run.counts() if self._run is not None else {})
        if failed := self._feed.callbacks_failed:
            counts["callbacks_failed"] = failed
        return counts

    def views(self, *, newest_only: bool = False) -> AsyncIterator[View]:
        """Iterate over the views: first the current one, then each later one that this member learns of.

        The iteration continues after missed views, after an eviction and in a new cluster, and ends when the
        member is closed. There may be any number of iterators, each on any event loop. A reader that is more
        than 1024 changes behind skips to the newest view.

        Args:
            newest_only: Whether a reader that is behind always skips to the newest view.

        Raises:
            StateError: :meth:`start` has not returned, or the member has failed.
        """
        require_bool("newest_only", newest_only)
        return Views(self.changes(), newest_only=newest_only)

    def watch(
        self,
        *,
        joined: Callable[[Member], object] | None = None,
        removed: Callable[[Member], object] | None = None,
        updated: Callable[[Member], object] | None = None,
        batch: Callable[[ViewChange], object] | None = None,
    ) -> Callable[[], None]:
        """Call functions for the members that join, are removed or are updated.

        The calls begin with ``joined`` for each present member, including this one. Applied in order, they
        give exactly the members of the view, also after missed views, an eviction or a move to another
        cluster. For each view the order is ``removed``, ``joined``, ``updated``, ``batch``, so a process that
        was restarted at its address is removed before it joins.

        The functions may be plain or async. They run one at a time, on the event loop that
        :meth:`subscribe` would use. An exception is logged and counted as ``callbacks_failed``; that call is
        not repeated, and the others follow. A returned coroutine is awaited. Other awaitables, such as
        futures, delay the later calls by up to 3 s in total, and those for their own member by up to 3 s
        each. A task is not awaited, nor is an async context manager, such as a connection.

        Closing this member ends the calls, and removes nobody. It waits a second for a running call.

        Args:
            joined: Takes a :class:`Member` that is new in the view.
            removed: Takes a member that has left or failed, as ``joined`` or ``updated`` last received it.
            updated: Takes a member whose metadata, vote or health have changed, with its new values.
            batch: Takes one :class:`ViewChange` for each view, with its whole difference from the last one.

        Returns:
            A function that ends the calls.
        """
        differences = Differences(joined, removed, updated, batch)
        return self._subscribe(differences.list_calls, self._watches)

    def changes(self) -> Changes:
        """Iterate over the changes: first the newest view, then every change, in order.

        Use it for events such as :class:`QuorumLost` and :class:`Evicted`. To follow only the members,
        :meth:`views` and :meth:`watch` are simpler.

        When the quorum is lost or the member evicted already, that change follows the first view. Use it with
        ``async for``. There may be any number of iterators, each on any event loop. They end when the member
        is closed.

        Raises:
            StateError: :meth:`start` has not returned.
        """
        self._services.require_view()
        return self._feed.reader()

    def ring_changes(self, keys: Keys[Key], *, ring: MakeRing = View.ring) -> AsyncIterator[RingChange[Key]]:
        """Iterate over the keys that this member gains and loses in each view.

        The first item has all keys that it owns. An evicted member loses all keys, and gains keys again when
        it rejoins.

        Each view costs two look-ups in a ring for each key, on the event loop of the caller: with 100 members
        about 20 ms for 1000 keys. With many keys, use :meth:`rapid.blocking.Cluster.ring_changes` in a
        thread.

        Args:
            keys: The keys to follow, or a function that returns the current keys.
            ring: Returns the ring of a view, such as ``lambda view: view.ring(replicas=2, role="cache")``.
                With replicas, a member owns a key when it is one of its ``owners``.

        Raises:
            StateError: :meth:`start` has not returned, or the member has failed.
        """
        return _ring_changes(self.changes(), RingFollower(self.endpoint, keys, ring))

    async def wait_for(
        self,
        size: int | None = None,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - what it raises says how far it got
        predicate: Callable[[View], bool] | None = None,
    ) -> View:
        """Wait for a view with enough members.

        Args:
            size: The minimum number of members.
            timeout: Seconds to wait; None for no timeout.
            predicate: A plain function that takes a view, and must return True as well.

        Returns:
            The first matching view, which may be the current one. A newer view may exist already.

        Raises:
            WaitTimeout: No such view has come in time.
            StateError: The member was closed before, or :meth:`start` has not returned.
        """
        timeout = to_seconds("timeout", timeout)
        matches = self._prepare_wait(size, predicate)
        try:
            async with asyncio.timeout(timeout) as limit:
                return await self._feed.wait_for(matches)
        except TimeoutError as error:
            if not limit.expired():
                raise
            raise self._explain_wait(size, predicate, timeout) from error

    def _prepare_wait(
        self, size: int | None, predicate: Callable[[View], bool] | None
    ) -> Callable[[View], bool]:
        """Check a call of :meth:`wait_for`, and return its test of a view."""
        if size is not None:
            require_whole("size", size, 0)
        if predicate is not None:
            require_function("predicate", predicate, 1, "a plain function that takes a view", plain=True)
        if self._feed.closed:
            raise StateError("the member is closed")
        self._services.require_view()

        def matches(view: View) -> bool:
            return view.size >= (size or 0) and (
                predicate is None or checked_plain("predicate", predicate, predicate(view))
            )

        return matches

    def _explain_wait(self, size: int | None, predicate: object, timeout: float | None) -> WaitTimeout:
        sized = f"{size} member{'' if size == 1 else 's'}"
        wanted = " and ".join(what for what, asked in ((sized, size), ("the predicate", predicate)) if asked)
        found = f"{self.view.size} present in version {self.view.version}"
        problem = f"timed out after {timeout} s waiting for {wanted} ({found})"
        return WaitTimeout(self._feed.explain(problem))

    def subscribe(self, callback: Callback) -> Callable[[], None]:
        """Call a function with every change, in order, and with the newest view first.

        The callback runs on the event loop that this is called from or, if there is none, on the loop that
        ran :meth:`start`. Its exceptions are logged and counted in ``stats`` as ``callbacks_failed``, and it
        is still called with the next change. It receives the last changes even after the member has closed.

        Args:
            callback: A plain or an async function that takes a change.

        Returns:
            A function that ends the subscription.
        """
        require_function("callback", callback, 1, "a function that takes a change")
        if isinstance(callback, Inline):
            self._services.require_same_process()
            return self._begin_subscription(InlineSubscription(self._feed, callback))
        return self._subscribe(lambda change: [(callback, change)], None)

    def _subscribe(self, list_calls: ListCalls, watches: WatchCalls | None) -> Callable[[], None]:
        self._services.require_same_process()
        return self._begin_subscription(Subscription(self._feed, list_calls, watches))

    def _begin_subscription(self, subscription: Subscription | InlineSubscription) -> Callable[[], None]:
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            if self._services.has_started:
                raise StateError(
                    "watch() or subscribe() after start() must be called from an event loop"
                ) from None
            self._on_start.append(subscription.begin)
        else:
            subscription.begin()
        return subscription.end

    @property
    def lease(self) -> Lease:
        """The lease that allows exclusive work to continue; see :class:`rapid.Lease`.

        Raises:
            StateError: The member does not listen yet.
        """
        return find_lease(self._services.require_bound().lease)

    @property
    def lease_client(self) -> LeaseClient:
        """The object by which :class:`rapid.singleton` and :class:`rapid.shards` share the member's lease.

        Applications do not need it, and it may change between releases.

        Raises:
            StateError: :meth:`start` has not returned.
        """
        self._services.require_view()
        return self._services.require_bound().lease

    @property
    def work(self) -> tuple[WorkStatus, ...]:
        """The status of each singleton and each ``rapid.shards`` context on this member. It never blocks."""
        self._services.require_same_process()
        return () if self._run is None else tuple(block.status() for block in self._run.lease.work)

    async def survey_work(
        self,
        timeout: Duration = 2.0,  # noqa: ASYNC109 - members that answer in time are still reported
    ) -> dict[Endpoint, tuple[WorkStatus, ...] | None]:
        """Ask each member that offers exclusive work for its :attr:`work`.

        Args:
            timeout: Seconds to wait for the answers. The result is None for a member that does not answer.

        Raises:
            StateError: :meth:`start` has not returned, or the member is closed.
        """
        timeout = require_seconds("timeout", timeout)
        run = self._services.require_run()
        if not (members := self.view.offers):
            return {}
        from rapid._member.runtime.services.survey import survey

        return await survey(run.calls, members, timeout)

    async def survey_locks(
        self,
        timeout: Duration = 2.0,  # noqa: ASYNC109 - as above
    ) -> dict[Endpoint, tuple[LockStatus, ...] | None]:
        """Ask each member in :class:`rapid.locks` what it holds and awaits; as :meth:`survey_work`."""
        from rapid._member.runtime.services.survey import survey_locks

        run = self._services.require_run()
        return await survey_locks(run.calls, run.count, self.view, require_seconds("timeout", timeout))

    async def schedules(self, timeout: Duration = 2.0) -> tuple[ScheduleStatus, ...]:  # noqa: ASYNC109 - as above
        """Return the status of each schedule that has a record in the cluster, by name.

        Args:
            timeout: How long to wait for the members to say which jobs run.

        Raises:
            StateError: :meth:`start` has not returned.
        """
        from rapid._member.ticks.admin import list_schedules

        return await list_schedules(self._services, to_seconds("timeout", timeout))

    async def reset_schedule(self, name: str) -> None:
        """Make a schedule forget its past ticks, its rule and its job, and continue with its next tick.

        If a wrong clock started future ticks early, they run again. Waits while the cluster has no quorum.

        Raises:
            SettingsError: The cluster has no schedule of this name.
            StateError: The member is closed, or :meth:`start` has not returned.
        """
        from rapid._member.ticks.admin import reset_schedule

        await reset_schedule(self._services, name)

    async def delete_schedule(self, name: str) -> None:
        """Delete the record of a schedule, which frees its name. A member that runs it creates a new one.

        Raises:
            SettingsError: The cluster has no schedule of this name.
            StateError: As :meth:`reset_schedule`, or the cluster has a member of 0.2.0.
        """
        from rapid._member.ticks.admin import delete_schedule

        await delete_schedule(self._services, name)


async def _ring_changes(changes: Changes, follower: RingFollower[Key]) -> AsyncIterator[RingChange[Key]]:
    try:
        async for change in changes:
            if (moved := follower.follow(change)) is not None:
                yield moved
    finally:
        changes.close()


def _seed_provider(seeds: Iterable[str | Endpoint] | SeedProvider) -> SeedProvider | None:
    """Return the provider of the seeds; None without any."""
    if callable(seeds):
        require_function("seeds", seeds, 0, "an async function without arguments", may_yield=True)
        return as_async(seeds)
    found = as_seeds(seeds)
    return static(found) if found else None


def _cluster_id(text: str) -> ClusterId:
    try:
        return ClusterId.parse(text)
    except ValueError as problem:
        raise SettingsError("cluster_id", str(problem)) from None


deprecated.install(__name__)
