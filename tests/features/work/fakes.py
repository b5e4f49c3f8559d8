"""A cluster of which the test says what happens, and what is to run on its leader."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import asynccontextmanager
from unittest.mock import Mock

from rapid import (
    Change,
    Endpoint,
    FencingToken,
    Member,
    NodeId,
    Settings,
    StateError,
    View,
    ViewChange,
    ViewGap,
)
from rapid._member.process.clock import clock
from rapid._member.process.environment import environment
from rapid._member.runtime.feed import Feed
from rapid._member.runtime.member_services import MemberServices
from rapid._member.runtime.options import Options
from rapid._member.runtime.services.member_lease import MemberLease
from rapid.overlay.member import ClusterId
from rapid.protocol.lease.offers import UNSTATED, Offer
from rapid.protocol.outputs import Installed, LeaseRenewed

ANY = "127.0.0.1:0"
CLUSTER, OTHER = "c" * 32, "d" * 32
ME = Member(Endpoint("a", 1), NodeId(b"a" * 16))
LOSER = next(
    member
    for member in (Member(Endpoint("z", n), NodeId(n.to_bytes(16, "big"))) for n in range(100))
    if View(CLUSTER, 1, "", (ME, member)).leader() == ME
)
WINNER = next(
    member
    for member in (Member(Endpoint("z", n), NodeId(n.to_bytes(16, "big"))) for n in range(100))
    if View(CLUSTER, 1, "", (ME, member)).leader() == member
)


def view(version: int, *others: Member, cluster_id: str = CLUSTER) -> View:
    return View(cluster_id, version, "e" * 32, (ME, *others))


def change(version: int, *others: Member) -> ViewChange:
    return ViewChange(view(version, *others), (), ())


def token(version: int, cluster_id: str = CLUSTER) -> FencingToken:
    return FencingToken(cluster_id, version)


class Driver:
    """Stands for the running member, and remembers what its node was asked for."""

    def __init__(self) -> None:
        self.endpoint, self.node_id = ME.endpoint, ME.node_id
        self.is_bound = True
        self.uses_lease = False
        self.released: tuple[str, int] | None = None
        self.counts: list[str] = []
        self.count = self.counts.append
        self.calls = Mock()
        self.environment = environment()
        self.share_deadline = self.guard_renewals = lambda: None
        self.has_stopped_work = lambda node_id: False
        self.founds_alone, self.lone_founder = False, None
        self.explain_lapse = lambda: "no renewal came in time"

    def call(self, function: Callable[[], object]) -> None:
        function()

    def call_later(self, delay: float, function: Callable[[], object]) -> None:
        """No time passes."""

    def announce(self) -> Future[View]:
        refused: Future[View] = Future()
        refused.set_exception(StateError("nobody else is there"))
        return refused

    def use_lease(self, used: bool) -> None:
        self.uses_lease = used

    def release(self, cluster_id: str, version: int) -> None:
        self.released = cluster_id, version


class SameOffers(Mapping):
    """The offers of a view in which all members have entered the same contexts as this one."""

    def __init__(self, view: View, lease: MemberLease) -> None:
        self._endpoints, self._lease = view.endpoints, lease

    def __getitem__(self, endpoint: Endpoint) -> tuple[Offer, ...]:
        blocks = self._lease.contexts  # without a hand-off time, since nobody is there to receive an item
        offers = (block.offer for block in blocks if block.offer)
        return tuple(one._replace(active=True, handoff=0.0, weight=UNSTATED) for one in offers)

    def __iter__(self) -> Iterator[Endpoint]:
        return iter(self._endpoints if any(block.offer for block in self._lease.contexts) else ())

    def __len__(self) -> int:
        return sum(1 for _ in self)


class Stage:
    """A cluster of which the test says what happens."""

    def __init__(self, lease: float = 100.0) -> None:
        self.feed = Feed()
        self.settings = Settings(lease=lease)
        self.driver = Driver()
        self.lease = self.driver.lease = MemberLease(self.driver, self.feed, self.settings, {})
        self._services = MemberServices(self.feed, ME.endpoint, None, Options(settings=self.settings))
        self._services.attach(self.driver)
        self.counts = self.driver.counts
        self.others_follow = True
        """Whether all other members install each view at once."""

    @property
    def view(self) -> View:
        return self.feed.view

    def renew(self, version: int, seconds: float, *, settled: bool = True, cluster_id: str = CLUSTER) -> None:
        """Give the member a lease on this version."""
        self._renew(version, clock() + seconds, settled=settled, cluster_id=cluster_id)

    def _renew(self, version: int, until: float, *, settled: bool, cluster_id: str) -> None:
        cluster = ClusterId.parse(cluster_id)
        self.lease.on_renewed(LeaseRenewed(cluster, version, until, settled, self.others_follow))

    def tell(self, *changes: Change) -> None:
        for item in changes:
            if isinstance(item, ViewChange | ViewGap) and not item.view.follows_offers:
                object.__setattr__(item.view, "_offers", SameOffers(item.view, self.lease))
            self.feed.publish(item)
            if isinstance(item, ViewChange | ViewGap):
                installed = Mock(cluster_id=item.view.cluster_id, version=item.view.version)
                installed.summarise_metadata.return_value = ()
                self.lease.on_installed(Installed(installed, None, 0))
                if self.others_follow and self.driver.uses_lease:
                    self._renew(
                        item.view.version, self.lease.until, settled=False, cluster_id=item.view.cluster_id
                    )


class Job:
    """Runs until it is cancelled; never twice at once."""

    def __init__(self) -> None:
        self.tokens: list[FencingToken] = []
        self.running = False
        self.overlapped = False
        self.failing: list[BaseException] = []
        self.may_end = asyncio.Event()
        self.may_end.set()
        self.returns = asyncio.Event()

    async def __call__(self, token: FencingToken) -> None:
        self.overlapped |= self.running
        self.running = True
        self.tokens.append(token)
        try:
            if self.failing:
                raise self.failing.pop(0)
            await self.returns.wait()
        finally:
            while not self.may_end.is_set():  # stubborn: it does not end before
                try:
                    await self.may_end.wait()
                except asyncio.CancelledError:
                    continue
            self.running = False


@asynccontextmanager
async def following(stage: Stage) -> AsyncIterator[list[Change]]:
    """What another reader has been given so far."""
    told: list[Change] = []

    async def follow() -> None:
        async for item in stage.feed.reader():
            told.append(item)

    task = asyncio.create_task(follow())
    await asyncio.sleep(0)
    yield told
    task.cancel()
