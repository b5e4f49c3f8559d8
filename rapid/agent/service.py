"""Runs one member as a process until it leaves, and reports its events."""

from __future__ import annotations

import asyncio
import sys
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial

from rapid.agent.agent_config import AgentConfig
from rapid.agent.events import Events
from rapid.agent.printable import printable
from rapid.agent.reports import Report, now
from rapid.agent.signals import call_at, end_soon, ending_signals
from rapid.agent.view_history import ViewHistory
from rapid.detection.alert import Alert
from rapid.detection.failure_detector import WindowedDetector
from rapid.errors import WITHOUT_SSL, LeaveTimeout, SettingsError, StateError, WaitTimeout
from rapid.overlay.configuration import Configuration as Membership
from rapid.overlay.member import Endpoint, NodeId
from rapid.views.lock_status import LockStatus
from rapid.views.status import MemberStatus
from rapid.views.view import View
from rapid.views.work_status import WorkStatus
from rapid.work.schedule_status import ScheduleStatus

Print = Callable[[Report], None]
ALERT_DELAY = 0.05
"""Seconds that alerts are delayed, so that several can be reported together."""
UPDATE_TIMEOUT = 30.0
"""Seconds to wait for the agreement on an update."""


class AgentService:
    """Runs a member and its admin endpoint, which is available from before the join until the end.

    Args:
        configuration: The configuration. The errors of its methods are raised when it is invalid.
        report: Called to print each report.
        counts: Further counters of this process, which are reported with those of the member.
    """

    def __init__(self, configuration: AgentConfig, report: Print, counts: Counter[str] | None = None) -> None:
        self._cluster = configuration.cluster()
        self._is_durable = configuration.state is not None
        self._counts: Counter[str] = Counter() if counts is None else counts
        settings = configuration.as_settings()
        # an agent has no option for another failure detector
        self._record = ViewHistory(
            settings.k, repr(WindowedDetector(settings.detector_window, settings.detector_failures))
        )
        self._events = Events()
        self._report = report
        self._alerts: list[Report] = []
        self._departure: asyncio.Task[None] | None = None
        self._updating = asyncio.Lock()
        self._pending: dict[str, str | None] = {}
        """Metadata changes that timed out and are still being requested."""
        self._ended_by_signal = False
        self._admin = None
        if configuration.admin_at() is not None:
            self._admin = _create_admin(configuration, self._counts)

    @property
    def endpoint(self) -> Endpoint:
        return self._cluster.endpoint

    @property
    def node_id(self) -> NodeId:
        return self._cluster.node_id

    @property
    def status(self) -> MemberStatus:
        return self._cluster.status

    @property
    def stats(self) -> Counter[str]:
        return Counter({**self._cluster.stats, **self._counts})

    @property
    def was_told_to_leave(self) -> bool:
        """Whether a command, and no signal, has ended the member."""
        return self._departure is not None and not self._ended_by_signal

    async def run(self, released: Callable[[], Awaitable[None]] | None = None) -> int:
        """Run until a signal, ``rapid leave`` or an eviction, and return the exit status.

        At a signal the member leaves, or stays a member if it has a state file.

        The member joins once it listens and ``released`` has returned. Raises the errors of
        :meth:`rapid.Cluster.start`, and :class:`BindError` when the admin endpoint cannot listen.
        """
        loop = asyncio.get_running_loop()
        async with AsyncExitStack() as stack:
            if self._admin is not None:
                at = await stack.enter_async_context(self._admin(self, self._record, self._events))
                self._report(now("admin", url=f"http://{at}/"))
                self._cluster._feed.journal.listeners.append(
                    partial(_forward_alert, loop, self._record_alert)
                )
            # the streams must end before the server waits for them
            stack.callback(self._events.close)
            following = asyncio.create_task(self._report_events(released))
            call_at(ending_signals(), lambda _: self._stop(following))
            try:
                return await following
            except asyncio.CancelledError:
                if not self._ended_by_signal:
                    raise
            finally:
                await self._cluster.close()
                if self._departure is not None:
                    self._departure.cancel()
                    await asyncio.gather(self._departure, return_exceptions=True)
            return 0

    async def leave(self) -> None:
        """Leave the cluster, and end once the others have agreed on that.

        Raises the errors of :meth:`rapid.Cluster.leave`, and :class:`StateError` before the first view.
        """
        if self._record.view is None:
            raise StateError("cannot leave: the agent has not joined yet; end it with SIGTERM")
        if self._departure is None:
            self._departure = asyncio.create_task(self._leave())
        await asyncio.shield(self._departure)

    async def update(self, metadata: Mapping[str, str | None], votes: bool | None) -> View:
        """Set these keys of the metadata, or remove those with None, and change whether the member votes.

        Raises the errors of :meth:`rapid.Cluster.update`, and :class:`WaitTimeout` when the others have not
        agreed within ``UPDATE_TIMEOUT``.
        """
        cluster = self._cluster
        try:
            # serialised, because each update starts from the result of the previous one
            async with asyncio.timeout(UPDATE_TIMEOUT), self._updating:
                known = cluster.view.member(cluster.endpoint)
                assert known is not None, "it was a member of its last view"
                changes = {**self._pending, **metadata}
                kept = {
                    key: value for key, value in {**known.metadata, **changes}.items() if value is not None
                }
                try:
                    view = await cluster.update(metadata=kept if changes else None, votes=votes)
                except asyncio.CancelledError:
                    self._pending = changes  # the member keeps requesting them
                    raise
                self._pending = {}
                return view
        except TimeoutError:
            raise WaitTimeout(
                f"the members have not agreed within {UPDATE_TIMEOUT:g} s; the agent goes on asking them"
            ) from None

    async def survey_work(self) -> Mapping[Endpoint, tuple[WorkStatus, ...] | None]:
        """See :meth:`rapid.Cluster.survey_work`."""
        return await self._cluster.survey_work()

    async def survey_locks(self) -> Mapping[Endpoint, tuple[LockStatus, ...] | None]:
        """See :meth:`rapid.Cluster.survey_locks`."""
        return await self._cluster.survey_locks()

    async def schedules(self) -> tuple[ScheduleStatus, ...]:
        """See :meth:`rapid.Cluster.schedules`."""
        return await self._cluster.schedules()

    async def change_schedule(self, name: str, *, delete: bool) -> None:
        """Reset or delete the record of a schedule."""
        try:
            async with asyncio.timeout(UPDATE_TIMEOUT):
                await (self._cluster.delete_schedule if delete else self._cluster.reset_schedule)(name)
        except TimeoutError:
            raise WaitTimeout(f"the members have not agreed within {UPDATE_TIMEOUT:g} s; try again") from None

    async def release_seat(self, endpoint: Endpoint) -> None:
        """See :meth:`rapid.Cluster.release_seat`."""
        await self._cluster.release_seat(endpoint, timeout=UPDATE_TIMEOUT)

    async def force_new_cluster(self) -> View:
        """See :meth:`rapid.Cluster.force_new_cluster`."""
        return await self._cluster.force_new_cluster()

    async def _leave(self) -> None:
        self._record.leaving()
        self._publish(now("leaving"))
        await self._cluster.leave()
        self._publish(now("left"))

    def _stop(self, following: asyncio.Task[int]) -> None:
        if self._ended_by_signal:
            # a second signal ends the process even if something hangs
            end_soon()
        self._ended_by_signal = True
        following.cancel()

    async def _report_events(self, released: Callable[[], Awaitable[None]] | None) -> int:
        """Report the events of the member. When cancelled, leave, unless it has a state file."""
        cluster = self._cluster
        await cluster.bind()
        self._publish(now("listening", endpoint=str(cluster.endpoint), node_id=str(cluster.node_id)))
        if released is not None:
            await released()
        await cluster.start()
        try:
            async for change in cluster.changes():
                self._flush_alerts()
                self._publish(self._record.changed(change))
            if self._departure is None:
                # the iteration ends by itself only after an eviction without a rejoin
                problem = "evicted: the cluster has removed this member; start the agent again to rejoin"
                print(f"rapid agent: {problem}", file=sys.stderr)
                return 1
        except asyncio.CancelledError:
            # a departure that `rapid leave` has begun is completed
            if self._departure is not None or not self._is_durable:
                await self._depart()
            raise
        await self._depart()
        return 0

    async def _depart(self) -> None:
        try:
            await self.leave()
        except LeaveTimeout as timeout:
            print(f"rapid agent: {printable(timeout)}", file=sys.stderr)

    def _record_alert(self, about: Membership, alert: Alert) -> None:
        origin = (str(about.cluster_id), about.version)
        self._alerts.append({**self._record.alerted(origin, alert), "version": about.version})
        if len(self._alerts) == 1:
            asyncio.get_running_loop().call_later(ALERT_DELAY, self._flush_alerts)

    def _flush_alerts(self) -> None:
        if self._alerts:
            self._events.append(now("alerts", alerts=self._alerts))
            self._alerts = []

    def _publish(self, report: Report) -> None:
        self._report(report)
        self._events.append(report)


AlertHandler = Callable[[Membership, Alert], None]


def _forward_alert(
    loop: asyncio.AbstractEventLoop, handler: AlertHandler, about: Membership, alert: Alert
) -> None:
    """Pass an alert from the library's thread to the event loop of the agent."""
    loop.call_soon_threadsafe(handler, about, alert)


Serving = Callable[[AgentService, ViewHistory, Events], AbstractAsyncContextManager[Endpoint]]


def _create_admin(configuration: AgentConfig, counts: Counter[str]) -> Serving:
    """Return the admin endpoint as configured. Raises :class:`SettingsError` without its packages."""
    try:
        from rapid.agent.admin import Admin
        from rapid.agent.admin_access import AdminAccess
        from rapid.agent.server import bound, serving
    except ModuleNotFoundError as missing:
        if missing.name in ("ssl", "_ssl"):
            raise SettingsError("admin", f"needs 'uvicorn', which needs ssl: {WITHOUT_SSL}") from None
        if missing.name not in ("starlette", "uvicorn"):
            raise
        raise SettingsError(
            "admin", f"needs the package {missing.name!r}; pip install 'rapid-membership[agent]'"
        ) from None
    from rapid.agent.address import is_loopback
    from rapid.agent.metrics import exposition_of

    at = configuration.admin_at()
    assert at is not None, "the caller has checked it"
    placement = None
    if configuration.placement is not None:
        from rapid.agent.placement_file import PlacementFile

        placement = PlacementFile(configuration.placement).read
    guard = AdminAccess(loopback=is_loopback(at.host), token=configuration.admin_token)

    @asynccontextmanager
    async def serve(agent: AgentService, record: ViewHistory, events: Events) -> AsyncIterator[Endpoint]:
        admin = Admin(agent, record, events, guard, exposition_of(agent._cluster, counts), placement)
        async with serving(admin.application(), bound(at), counts) as where:
            yield where

    return serve
