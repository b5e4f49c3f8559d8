"""The grantor: an exclusive singleton that polls the members for their claims, and answers them."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from rapid._base.log import log
from rapid._features.locking.route import Route
from rapid._features.locking.table import Entry, Table
from rapid._features.locking.wire import PARK, Listed, Poll, Report, Stamp, Verdict
from rapid._features.work.assignment import find_offers
from rapid._features.work.wakeup import Wakeup
from rapid._member.runtime.services.clock import clock
from rapid._member.runtime.services.lease_rules import at_least
from rapid.errors import CallError, OutcomeUnknown, ServiceAbsent, WireError
from rapid.overlay.member import LEVEL_0_4, is_known_to_speak
from rapid.views.view import View, ViewChange, ViewGap

if TYPE_CHECKING:
    from rapid._member.runtime.services import Services
    from rapid.overlay.cut import Removal
    from rapid.overlay.member import Endpoint, Member, NodeId
    from rapid.views.token import FencingToken

PAUSE = 0.1
"""Seconds after a failed call."""
WARN_AFTER = 10.0
"""Seconds without a report after which a member is logged, and then again at each ``WARN_EVERY``."""
WARN_EVERY = 60.0
RETRY_LINK_AFTER = 2.0
"""Seconds between the attempts to reach a member directly, while a relay serves it."""
BATCH = 200
"""The most verdicts in one call. The thread that takes them must also renew the lease."""

_NO_NEWS = Report(False, (), ())


def _count_serials(services: Services) -> Iterator[int]:
    """Create the serials that a member's blocks share: its next block may grant in the same version."""
    return itertools.count(1)


class Views:
    """What the views have told a block since it was entered. ``name`` is its singleton and its service."""

    def __init__(self, services: Services, name: str) -> None:
        self.services, self.client, self.name = services, services.lease, name
        self.newest: View | None = None
        self.elected_in = inf
        """The version since which each view has made this member the grantor."""
        self.changed = Wakeup()
        self.unheard: Collection[_Peer | None] = ()
        """The members that a new grantor must hear before it grants anything."""
        self._failed_at = -inf

    def follow(self, change: ViewChange | ViewGap) -> None:
        """Take the next view. Versions that were skipped may hide a failure, or another grantor."""
        view, before = change.view, self.newest
        skipped = isinstance(change, ViewGap) or (before is not None and before.cluster_id != view.cluster_id)
        if skipped or (isinstance(change, ViewChange) and not all(map(self._has_stopped, change.removed))):
            self._failed_at = clock()
        leader = view.offering("singleton", self.name).leader(name=self.name)
        if leader is None or leader.node_id != self.services.node_id:
            self.elected_in = inf
        elif skipped or self.elected_in == inf:
            self.elected_in = view.version
        self.newest = view
        self.changed.fire()

    def _has_stopped(self, gone: Removal) -> bool:
        return gone.left or self.client.has_stopped_work(gone.node_id)

    def is_in_term(self, token: FencingToken) -> bool:
        """Return whether each view from the token's to the newest has made this member the grantor."""
        if (view := self.newest) is None or view.cluster_id != token.cluster_id:
            return False
        return self.elected_in <= token.version <= view.version

    def has_offer(self, member: Endpoint) -> bool:
        return self.newest is not None and bool(find_offers(self.newest, member, "singleton", self.name))

    def list_possible_holders(self, view: View) -> Sequence[Member]:
        """Return the members with the block's offer, and those that may hold locks without it."""
        if (marked := self.client.find_marked_members(view)) is None:
            return view.members  # the levels are those of a newer view, which comes next
        return [
            member
            for member in marked
            if find_offers(view, member.endpoint, "singleton", self.name)
            or not is_known_to_speak(member, LEVEL_0_4)
        ]

    def list_relays(self, to: Endpoint) -> list[Endpoint]:
        """Return the other members, first those in the block, to which the grantor has a connection."""
        members = () if self.newest is None else self.newest.endpoints
        # from the addressee on, so that a grantor with many bad links does not burden one relay
        at = members.index(to) if to in members else 0
        others = [one for one in members[at:] + members[:at] if one not in (to, self.services.endpoint)]
        return sorted(others, key=lambda one: not self.has_offer(one))

    async def outwait_removed(self) -> None:
        """Return when the members that were removed so far have no lease."""
        await asyncio.sleep(max(0.0, self._failed_at + at_least(self.client.durations.longest) - clock()))


class _Peer:
    """One member that may hold locks, which may be the grantor itself."""

    def __init__(self, member: Member, cluster_id: str, route: Route) -> None:
        self.member, self.route = member, route
        self.identity = cluster_id, member.node_id.hex()
        self.session: Stamp = (0, 0)
        self.entries: dict[int, Entry] = {}
        """Its claims in the table, by their numbers."""
        self.verdicts: dict[int, Verdict] = {}
        """The verdicts that are not sent yet."""
        self.decided = Wakeup()
        self.is_between_polls = False
        """Whether its report is being applied. The next poll takes the verdicts, so no push is needed."""
        self.tasks: list[asyncio.Task[None]] = []
        self.link_check: asyncio.Task[None] | None = None


class Grantor:
    """One run of the singleton. Each step of its tasks begins under the singleton's lease.

    The grantor calls the members, and they never call it: a request for a lock is the response to a poll. So
    a member needs no notion of who grants, and a new grantor learns the holders as it learns everything else.
    """

    def __init__(self, views: Views) -> None:
        self._views, self._table = views, Table()
        self._serials = views.services.shared(_count_serials)
        self._peers: dict[NodeId, _Peer] = {}
        self._unheard: set[_Peer | None] = {None}
        """The members whose locks are unknown. None stands for those that were removed before this run."""
        self._view: View

    async def run(self, token: FencingToken) -> None:
        """Serve the members until the singleton is cancelled."""
        views = self._views
        views.unheard = self._unheard
        async with asyncio.TaskGroup() as self._group:
            while True:
                # a later view may have members of which the next grantor knows nothing
                if views.newest is not None and views.is_in_term(token):
                    self._enter(views.newest)
                await views.changed.wait()

    def _enter(self, view: View) -> None:
        """Serve the members that may hold locks in a view, and no others."""
        is_first, self._view, start = not self._peers, view, self._group.create_task
        before, self._peers = self._peers, {}
        for member in self._views.list_possible_holders(view):
            if (peer := before.pop(member.node_id, None)) is None:
                peer = self._create_peer(member)
                # a member that comes later cannot have a lock from an earlier grantor
                peer.tasks = [start(self._poll(peer, asks=is_first)), start(self._push(peer))]
                if is_first:
                    self._unheard.add(peer)
            self._peers[member.node_id] = peer
        if is_first:
            start(self._forget(None))
        for peer in before.values():
            for task in filter(None, (*peer.tasks, peer.link_check)):
                task.cancel()
            # its waiters go at once, but its holders may not know of a removal yet
            self._apply(peer, False, [number for number, one in peer.entries.items() if not one.holds], [])
            start(self._forget(peer))

    def _create_peer(self, member: Member) -> _Peer:
        views, at = self._views, member.endpoint
        route = Route(views.services.calls, at, views.name, partial(views.list_relays, at))
        return _Peer(member, self._view.cluster_id, route)

    async def _forget(self, peer: _Peer | None) -> None:
        """Free the locks of a member that is removed or outside, once no removed member can have a lease."""
        await self._views.outwait_removed()
        if peer is None:
            self._mark_heard(None)
        else:
            self._apply(peer, True, [], [])

    async def _poll(self, peer: _Peer, *, asks: bool) -> None:
        """Follow a member's claims. Without ``asks``, begin when a view shows that it is in the block.

        A failed poll may have lost a report, so a new session begins with the whole list.
        """
        views, at, warn_at = self._views, peer.member.endpoint, clock() + WARN_AFTER
        while True:
            if not asks:
                await views.changed.until(lambda: views.has_offer(at), inf)
                warn_at = clock() + WARN_AFTER
            peer.session, asks = self._draw_stamp(), True
            try:
                await self._begin_session(peer)
                while True:
                    warn_at = clock() + WARN_AFTER
                    report = await self._call(peer, BATCH, polls=True, parked=PARK)
                    peer.is_between_polls = True
                    self._apply(peer, *report)
                    peer.is_between_polls = False
            except ServiceAbsent:
                asks = False
                self._apply(peer, True, [], [])
            except CallError as error:
                peer.route.switch()
                if clock() >= warn_at:
                    warn_at = clock() + WARN_EVERY
                    log.warning(
                        "locks wait for a member that does not answer", peer=str(at), reason=str(error)
                    )
            await asyncio.sleep(PAUSE)

    async def _begin_session(self, peer: _Peer) -> None:
        """Take the whole list of a member's claims, and keep the route on which it came."""
        began = clock()
        # no verdicts: a member without a lease refuses them, and its releases must be heard all the same
        self._apply(peer, *await self._call(peer, 0, polls=True))
        peer.route.confirm(clock() - began)
        if peer.route.relay is not None and (peer.link_check is None or peer.link_check.done()):
            peer.link_check = self._group.create_task(self._check_link(peer))

    async def _check_link(self, peer: _Peer) -> None:
        """Return to the direct link when it works. It is tried beside the polls, which it must not delay."""
        route, is_counted = peer.route, False
        while route.relay is not None:
            with suppress(CallError):
                with suppress(ServiceAbsent):  # that is an answer too
                    await route.request_directly(Poll(peer.identity, peer.session, False, ()).encode())
                route.relay = None
                return
            if not is_counted:  # only now, because a poll may fail on a sound link
                is_counted = True
                self._views.services.count("locks_relayed")
            await asyncio.sleep(RETRY_LINK_AFTER)

    async def _push(self, peer: _Peer) -> None:
        """Send the verdicts that come up while the member keeps a poll."""
        while await peer.decided.until(lambda: peer.verdicts, inf):
            try:
                await self._call(peer, BATCH, polls=False)
            except CallError:
                await asyncio.sleep(PAUSE)

    async def _call(self, peer: _Peer, batch: int, *, polls: bool, parked: float = 0.0) -> Report:
        """Send at most ``batch`` verdicts, and return the member's report, which is empty without ``polls``.

        Raises:
            CallError: The verdicts are queued again. A member ignores those that it has taken already.
        """
        verdicts = [(one, peer.verdicts.pop(one)) for one in list(itertools.islice(peer.verdicts, batch))]
        request = Poll(peer.identity, peer.session, polls, verdicts).encode()
        try:
            response = await peer.route.request(request, parked)
            return Report.decode(response) if polls else _NO_NEWS
        except (CallError, WireError) as error:
            peer.verdicts |= {number: one for number, one in verdicts if number in peer.entries}
            peer.decided.fire()
            if isinstance(error, CallError):
                raise
            self._views.services.count("malformed:call")
            raise OutcomeUnknown("its response is malformed") from None

    def _apply(self, peer: _Peer, is_whole: bool, ended: Sequence[int], claims: Sequence[Listed]) -> None:
        """Bring the table up to date with the fields of a :class:`Report`."""
        if is_whole:
            listed = {claim.number for claim in claims}
            ended = [number for number in peer.entries if number not in listed]
        for number in ended:
            if (entry := peer.entries.pop(number, None)) is not None:
                self._table.remove(entry)
                peer.verdicts.pop(number, None)
        for number, name, limit, waits, holds in claims:
            # a known claim keeps its place in the queue, or its grant, which may still be on its way
            if number not in peer.entries:
                peer.entries[number] = Entry(name, limit, waits, holds, partial(self._tell, peer, number))
                self._table.add(peer.entries[number])
        if is_whole:
            self._mark_heard(peer)

    def _tell(self, peer: _Peer, number: int, refusal: str | None) -> None:
        peer.verdicts[number] = refusal or self._draw_stamp()
        if not peer.is_between_polls or len(peer.verdicts) > BATCH:
            peer.decided.fire()

    def _mark_heard(self, peer: _Peer | None) -> None:
        if peer in self._unheard:
            self._unheard.remove(peer)
            if not self._unheard:
                self._table.open()

    def _draw_stamp(self) -> Stamp:
        return self._view.version, next(self._serials)
