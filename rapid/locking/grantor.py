"""The grantor: an exclusive singleton that polls the members for their claims, and answers them."""

from __future__ import annotations

import asyncio
import itertools
import json
from collections.abc import Iterator
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from rapid.errors import CallError, ServiceAbsent
from rapid.locking.table import Entry, Table
from rapid.log import log
from rapid.protocol.lease.drift import at_least
from rapid.runtime.clock import clock
from rapid.views.view import View, ViewChange, ViewGap
from rapid.work.assignment import find_offers
from rapid.work.wakeup import Wakeup

if TYPE_CHECKING:
    from rapid.overlay.member import Endpoint, Member, NodeId
    from rapid.runtime.lease_client import LeaseClient
    from rapid.views.token import FencingToken

TIMEOUT = 10.0
"""Seconds for a call to a member."""
PAUSE = 0.1
"""Seconds after a failed call."""
BATCH = 200
"""The most verdicts in one call. The thread that takes them must also renew the lease."""

_serials: WeakKeyDictionary[LeaseClient, Iterator[int]] = WeakKeyDictionary()
"""One for each member, because its next block may grant in the same version."""


class Views:
    """What the views have told a block since it was entered. ``name`` is its singleton and its service."""

    def __init__(self, client: LeaseClient, name: str) -> None:
        self.client, self.name = client, name
        self.newest: View | None = None
        self.elected_in = inf
        """The version since which each view has made this member the grantor."""
        self.changed = Wakeup()
        self._failed_at = -inf

    def follow(self, change: ViewChange | ViewGap) -> None:
        view, before = change.view, self.newest
        skipped = isinstance(change, ViewGap) or (before is not None and before.cluster_id != view.cluster_id)
        if isinstance(change, ViewGap) or skipped or not all(gone.left for gone in change.removed):
            self._failed_at = clock()
        leader = view.offering("singleton", self.name).leader(name=self.name)
        if leader is None or leader.node_id != self.client.member.node_id:
            self.elected_in = inf
        elif skipped or self.elected_in == inf:
            self.elected_in = view.version
        self.newest = view
        self.changed.fire()

    def is_in_term(self, token: FencingToken) -> bool:
        """Return whether each view from the token's to the newest has made this member the grantor."""
        if (view := self.newest) is None or view.cluster_id != token.cluster_id:
            return False
        return self.elected_in <= token.version <= view.version

    def has_offer(self, member: Endpoint) -> bool:
        return self.newest is not None and bool(find_offers(self.newest, member, "singleton", self.name))

    async def outwait_removed(self) -> None:
        """Return when the members that were removed so far have no lease."""
        await asyncio.sleep(max(0.0, self._failed_at + at_least(self.client.durations.longest) - clock()))


class _Peer:
    def __init__(self, member: Member) -> None:
        self.member = member
        self.session = [0, 0]
        self.entries: dict[int, Entry] = {}
        self.verdicts: dict[int, list[int] | str] = {}
        """Those that are not sent yet."""
        self.decided = Wakeup()
        self.tasks: list[asyncio.Task[None]] = []


class Grantor:
    """One run of the singleton. Each step of its tasks begins under the singleton's lease."""

    def __init__(self, views: Views) -> None:
        self._views, self._table = views, Table()
        self._serials = _serials.setdefault(views.client, itertools.count(1))
        self._peers: dict[NodeId, _Peer] = {}
        self._unheard: set[_Peer | None] = {None}
        """The members whose locks are unknown. None stands for those that were removed before this run."""
        self._view: View

    async def run(self, token: FencingToken) -> None:
        views = self._views
        async with asyncio.TaskGroup() as self._group:
            while True:
                # a later view may have members of which the next grantor knows nothing
                if views.newest is not None and views.is_in_term(token):
                    self._enter(views.newest)
                await views.changed.wait()

    def _enter(self, view: View) -> None:
        is_first, self._view, start = not self._peers, view, self._group.create_task
        before, self._peers = self._peers, {}
        for member in view.members:
            if (peer := before.pop(member.node_id, None)) is None:
                peer = _Peer(member)
                peer.tasks = [start(self._poll(peer, asks=is_first)), start(self._push(peer))]
                if is_first:
                    self._unheard.add(peer)
            self._peers[member.node_id] = peer
        if is_first:
            start(self._forget(None))
        for peer in before.values():
            for task in peer.tasks:
                task.cancel()
            self._apply(peer, False, [number for number, one in peer.entries.items() if not one.holds], [])
            start(self._forget(peer))

    async def _forget(self, peer: _Peer | None) -> None:
        await self._views.outwait_removed()
        if peer is None:
            self._mark_heard(None)
        else:
            self._apply(peer, True, [], [])

    async def _poll(self, peer: _Peer, *, asks: bool) -> None:
        """Follow a member's claims. After any failure, a new session begins with the whole list."""
        views, at, warn_at = self._views, peer.member.endpoint, clock() + TIMEOUT
        while True:
            if not asks:
                await views.changed.until(lambda: views.has_offer(at), inf)
                warn_at = clock() + TIMEOUT
            peer.session, asks = self._draw_token(), True
            try:
                # a member without a lease refuses verdicts, and its releases must be heard all the same
                for batch in itertools.chain([0], itertools.repeat(BATCH)):
                    self._apply(peer, *json.loads(await self._call(peer, batch, polls=True)))
                    warn_at = clock() + TIMEOUT
            except ServiceAbsent:
                asks = False
                self._apply(peer, True, [], [])
            except CallError as error:
                if clock() >= warn_at:
                    warn_at = clock() + 6 * TIMEOUT
                    log.warning(
                        "locks wait for a member that does not answer", peer=str(at), reason=str(error)
                    )
            await asyncio.sleep(PAUSE)

    async def _push(self, peer: _Peer) -> None:
        """Send the verdicts that come up while the member keeps a poll."""
        while await peer.decided.until(lambda: peer.verdicts, inf):
            try:
                await self._call(peer, BATCH, polls=False)
            except CallError:
                await asyncio.sleep(PAUSE)

    async def _call(self, peer: _Peer, batch: int, *, polls: bool) -> bytes:
        verdicts = {one: peer.verdicts.pop(one) for one in list(itertools.islice(peer.verdicts, batch))}
        identity, calls = [self._view.cluster_id, peer.member.node_id.hex()], self._views.client.member.calls
        request = json.dumps([identity, peer.session, polls, list(verdicts.items())]).encode()
        try:
            return await calls.request(peer.member.endpoint, self._views.name, request, TIMEOUT)
        except CallError:
            peer.verdicts |= {number: one for number, one in verdicts.items() if number in peer.entries}
            peer.decided.fire()
            raise

    def _apply(self, peer: _Peer, is_whole: bool, gone: list[int], rows: list[list[Any]]) -> None:
        if is_whole:
            listed = {row[0] for row in rows}
            gone = [number for number in peer.entries if number not in listed]
        for number in gone:
            if (entry := peer.entries.pop(number, None)) is not None:
                self._table.remove(entry)
                peer.verdicts.pop(number, None)
        for number, name, limit, waits, holds, *_ in rows:
            if number not in peer.entries:
                peer.entries[number] = Entry(name, limit, waits, holds, partial(self._tell, peer, number))
                self._table.add(peer.entries[number])
        if is_whole:
            self._mark_heard(peer)

    def _tell(self, peer: _Peer, number: int, refusal: str | None) -> None:
        peer.verdicts[number] = refusal or self._draw_token()
        peer.decided.fire()

    def _mark_heard(self, peer: _Peer | None) -> None:
        if peer in self._unheard:
            self._unheard.remove(peer)
            if not self._unheard:
                self._table.open()

    def _draw_token(self) -> list[int]:
        return [self._view.version, next(self._serials)]
