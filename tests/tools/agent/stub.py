"""A member that is none: whatever views and alerts a test wants, behind a real admin endpoint."""

from collections import Counter
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from hashlib import sha256
from typing import Any, get_origin, get_type_hints

from rapid import Endpoint, Member, NodeId, RapidError, Removal, StateError, View, ViewChange, WorkStatus
from rapid._member.runtime.report_types import Report
from rapid._member.runtime.suspects import find_suspects
from rapid._tools.agent.admin import Admin, Exposition, ReadPlacement
from rapid._tools.agent.admin_access import AdminAccess
from rapid._tools.agent.assessment import Assessment
from rapid._tools.agent.events import Events
from rapid._tools.agent.reports import now
from rapid._tools.agent.server import bound, serving
from rapid._tools.agent.view_history import ViewHistory
from rapid.detection.alert import Alert, AlertReason, Status
from rapid.integrations.health import problems
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId
from rapid.views.removals import Heard
from rapid.views.status import MemberState, MemberStatus
from rapid.views.translator import view_of

CLUSTER = ClusterId(bytes(range(16)))


def at(number: int) -> Endpoint:
    return Endpoint(f"10.0.{number // 250}.{number % 250 + 1}", 7400)


def member(
    number: int, life: int = 0, metadata: Mapping[str, str] | None = None, *, votes: bool = True
) -> Member:
    node_id = NodeId(sha256(b"%d %d" % (number, life)).digest()[:16])
    return Member(at(number), node_id, metadata or {}, votes)


def block(name: str, *running: str, kind: str = "shards", items: int = 6, **changes: Any) -> WorkStatus:
    healthy = WorkStatus(kind, name, items, len(running), len(running), running, 0, 0, False)
    return replace(healthy, **changes)


class Stub:
    """A cluster of invented members as one of them, the first, is told of it."""

    def __init__(self) -> None:
        self.record = ViewHistory(k=10, failure_detector="Windowed(window=10, failures=4)")
        self.events = Events()
        self.configuration: Configuration | None = None
        self.work: dict[Endpoint, tuple[WorkStatus, ...] | None] = {}
        self.status = MemberStatus(MemberState.HEALTHY, None)
        self.commands: list[str] = []
        self.refusal: RapidError | None = None
        self._heard: list[Heard] = []
        self.stats = Counter({"frames_sent": 3})

    @property
    def endpoint(self) -> Endpoint:
        if self.configuration is None:
            raise StateError("the member is not started; call start() first")
        return at(0)

    @property
    def node_id(self) -> NodeId:
        return member(0).node_id

    async def update(self, metadata: Mapping[str, str | None], votes: bool | None) -> View:
        self._obey("update")
        assert self.configuration is not None
        known = self.configuration.member(at(0))
        assert known is not None
        wanted = {**known.metadata, **metadata}
        kept = {key: value for key, value in wanted.items() if value is not None}
        return self.change(
            updated=[replace(known, metadata=kept, votes=known.votes if votes is None else votes)]
        )

    async def survey_work(self, search: str) -> dict[Endpoint, tuple[WorkStatus, ...] | None]:
        return dict(self.work)

    async def assess(self) -> Assessment:
        report = await self.describe()
        return Assessment(replace(self.status, view=self.record.view), report, report)

    def find_suspects(self) -> dict[Endpoint, str | None]:
        return find_suspects(self.configuration, at(0), self._heard)

    async def describe(self) -> dict[str, Any] | None:
        if (view := self.record.view) is None:
            return None
        return {
            **{key: [] if get_origin(kind) is list else None for key, kind in get_type_hints(Report).items()},
            "suspects": [{"endpoint": str(at), "reason": why} for at, why in self.find_suspects().items()],
            **problems(self.status),
            "endpoint": str(at(0)),
            "state": self.record.state.value,
            "ready": self.record.state.is_ready and self.status.is_ready,
            "cluster_id": view.cluster_id,
            "cluster_name": "",
            "version": view.version,
            "voters": len(view.voters),
            "uptime": 100.0,
            "view_age": 0.0,
            "unreachable": [
                {"endpoint": str(one), "seconds": 9, "reason": "timed out", "calls_in": False}
                for one in self.status.unreachable
            ],
        }

    async def ask_others(self, address: Endpoint) -> dict[str, Any]:
        return {}

    async def leave(self) -> None:
        self._obey("leave")

    async def release_seat(self, endpoint: Endpoint) -> None:
        self._obey(f"release {endpoint}")

    async def force_new_cluster(self) -> View:
        self._obey("force")
        assert self.record.view is not None
        return self.record.view

    def change(
        self,
        joined: Iterable[Member] = (),
        removed: Iterable[Endpoint] = (),
        left: Iterable[Endpoint] = (),
        updated: Iterable[Member] = (),
    ) -> View:
        """The next view."""
        old = self.configuration
        members = {m.endpoint: m for m in (old.members if old is not None else ())}
        suspects = {} if old is None else self.find_suspects()
        gone = [
            Removal(
                last.endpoint,
                last.node_id,
                last.endpoint in set(left),
                last.metadata,
                last.votes,
                suspects.get(last.endpoint),
            )
            for last in map(members.get, (*removed, *left))
        ]
        for removal in gone:
            del members[removal.endpoint]
        came, changed = tuple(joined), tuple(updated)
        members.update({m.endpoint: m for m in (*came, *changed)})
        version = 1 if old is None else old.version + 1
        self.configuration = Configuration.of(CLUSTER, version, members.values(), self.record.k)
        view = view_of(self.configuration)
        self.events.append(self.record.changed(ViewChange(view, came, tuple(gone), changed)))
        return view

    def alert(
        self,
        subject: Endpoint,
        rings: Iterable[int],
        status: Status = Status.DOWN,
        reason: AlertReason = AlertReason.UNSTATED,
    ) -> None:
        """What the observers on these rings say, each for itself."""
        configuration = self.configuration
        assert configuration is not None
        whom = configuration.member(subject)
        assert whom is not None
        observers = configuration.observers(subject)
        for ring in rings:
            about = Member(whom.endpoint, whom.node_id)
            alert = Alert(observers[ring], about, status, 1 << ring, reason)
            self._heard.append(Heard(0.0, configuration.version, alert))
            origin = (str(configuration.cluster_id), configuration.version)
            told = {**self.record.alerted(origin, alert), "version": configuration.version}
            self.events.append(now("alerts", alerts=[told]))

    @asynccontextmanager
    async def serving(
        self,
        guard: AdminAccess | None = None,
        exposition: Exposition | None = None,
        most: int | None = None,
        placement: ReadPlacement | None = None,
    ) -> AsyncIterator[Endpoint]:
        guard = guard or AdminAccess(loopback=True)
        admin = Admin(self, self.record, self.events, guard, exposition, placement)
        async with serving(admin.application(), bound(Endpoint("127.0.0.1", 0)), self.stats, most) as where:
            try:
                yield where
            finally:
                self.events.close()

    def _obey(self, command: str) -> None:
        if self.refusal is not None:
            raise self.refusal
        self.commands.append(command)
