"""The lease interface: everything that singletons and shards need from their member."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from math import inf
from typing import TYPE_CHECKING, Protocol

from rapid.protocol.lease.durations import Durations
from rapid.protocol.lease.offers import IDLE, OFFERS, Offer, encode_offers
from rapid.runtime.clock import clock
from rapid.runtime.survey import serve_survey

if TYPE_CHECKING:
    from rapid.overlay.member import Endpoint, NodeId
    from rapid.protocol.outputs import Installed, LeaseRenewed
    from rapid.runtime.feed import Changes, Feed
    from rapid.settings import Settings
    from rapid.transport.calls import Calls
    from rapid.views.view import View
    from rapid.views.work_status import WorkStatus

Version = tuple[str, int]
"""The id of a cluster, and the version of a view in it."""
LINGER = 1.0
"""Seconds for which the offer of an ended block stays announced. A program that exits has left by then, and
saves a view change."""


class RunningMember(Protocol):
    """The member behind a client. ``use_lease`` and ``release`` run on the library's thread."""

    @property
    def endpoint(self) -> Endpoint: ...
    @property
    def node_id(self) -> NodeId: ...
    @property
    def calls(self) -> Calls: ...

    def call(self, function: Callable[[], object]) -> None: ...
    def call_later(self, delay: float, function: Callable[[], object]) -> None: ...
    def count(self, what: str, times: int = 1) -> None: ...
    def announce(self) -> Future[View]: ...
    def use_lease(self, used: bool) -> None: ...
    def release(self, cluster_id: str, version: int) -> None: ...


class Block(Protocol):
    """A singleton or a set of shards, as its member sees it. Any thread may call the methods."""

    @property
    def offer(self) -> Offer | None: ...

    def on_renewed(self, event: LeaseRenewed) -> None: ...
    def retire(self) -> Future[None]: ...
    def status(self) -> WorkStatus: ...


class LeaseClient:
    """Shares one member's lease among its blocks, and announces their offers. Thread-safe.

    A block reads :meth:`changes`, holds the lease between :meth:`acquire` and :meth:`give_up`, and calls
    :meth:`release` for each view once the work that the view takes away has stopped.
    """

    def __init__(self, member: RunningMember, feed: Feed, settings: Settings, *, idle: bool = False) -> None:
        self.member = member
        self.settings = settings
        self.durations: Durations = Durations(settings.lease)
        self.until: float = -inf
        """When the lease ends that every holder may rely on."""
        self.hurried = False
        """Whether a hand-off was cancelled, so that nobody wants to wait for this member to leave."""
        self._feed = feed
        self._idle = idle
        self._lock = threading.Lock()
        self._blocks: dict[Block, None] = {}
        self._offers: dict[object, Offer] = {}
        self._serves_survey = False
        # only on the library's thread
        self._holders: dict[object, Version | None] = {}
        """The version that each holder has released."""
        self._installed: Version | None = None
        self._renewed: LeaseRenewed | None = None

    @property
    def view(self) -> View | None:
        """The member's newest view."""
        return self._feed.view

    @property
    def closed(self) -> bool:
        """Whether the member has ended."""
        return self._feed.closed

    @property
    def blocks(self) -> tuple[Block, ...]:
        """The blocks that are entered."""
        return tuple(self._blocks)

    def changes(self) -> Changes:
        """Return a reader that gets each change first. Other readers wait until it asks for the next one."""
        return self._feed.reader(first=True)

    def register(self, block: Block) -> None:
        """Add a block to the member's status."""
        self._blocks[block] = None
        if block.offer is not None:
            self.member.call(self._serve_survey)

    def unregister(self, block: Block) -> None:
        """Remove a block that has ended. Its offer is withdrawn soon afterwards."""
        self._blocks.pop(block, None)
        if (offer := self._offers.pop(block, None)) is not None:
            key = object()  # the offer must not keep the block alive
            self._offers[key] = offer
            self.member.call_later(LINGER, lambda: self.offer(key, None))

    def report_hang(self, block: object, reason: str | None) -> None:
        """Make the member not ready for this reason, or ready again with None."""
        if reason is None:
            self._feed.hangs.pop(block, None)
        else:
            self._feed.hangs[block] = reason

    # offers

    def offer(self, block: object, offer: Offer | None) -> Future[View]:
        """Announce a block's offer, or withdraw it with None. The future gives the first view with it."""
        with self._lock:
            if offer is None:
                self._offers.pop(block, None)
            else:
                self._offers[block] = offer
            self._idle = not any(one.active for one in tuple(self._offers.values()))
        return self.member.announce()

    def with_marks(self, metadata: Mapping[str, str]) -> dict[str, str]:
        """Return the metadata with the library's present marks in place of earlier ones."""
        marked = {key: value for key, value in metadata.items() if key != OFFERS and key not in IDLE}
        if self._idle:
            marked.update(IDLE)
        if offers := tuple(self._offers.values()):
            marked[OFFERS] = encode_offers(offers)
        return marked

    # the lease

    def acquire(self, holder: object) -> None:
        """Keep the lease renewed for a holder. A registered block gets each renewal."""
        self.member.call(lambda: self._acquire(holder))

    def release(self, holder: object, cluster_id: str, version: int) -> None:
        """Confirm that the holder's work that this version takes away has stopped."""
        self.member.call(lambda: self._release(holder, (cluster_id, version)))

    def give_up(self, holder: object) -> None:
        """Confirm that the holder works on nothing, and never will."""
        self.member.call(lambda: self._give_up(holder))

    # the remaining methods run on the library's thread

    def on_installed(self, event: Installed) -> None:
        """Take a new version, before the blocks learn of it."""
        configuration = event.configuration
        self.durations.follow(configuration, clock())
        self._installed = str(configuration.cluster_id), configuration.version
        self._renewed = None
        for holder in self._holders:
            if holder not in self._blocks:  # it has nothing to release
                self._holders[holder] = self._installed
        if self._holders:
            self.member.call(self._release_version)  # the node is still handling the input

    def on_renewed(self, event: LeaseRenewed) -> None:
        """Pass a lease on to the blocks."""
        self._renewed = event
        self._extend()
        for block in self.blocks:
            if block in self._holders:
                block.on_renewed(event)

    def _acquire(self, holder: object) -> None:
        # it works on nothing, and begins only with a lease on this version or a later one
        self._holders[holder] = self._installed
        if len(self._holders) == 1:
            self.member.use_lease(True)
        elif self._renewed is not None:
            self.on_renewed(self._renewed)

    def _release(self, holder: object, version: Version) -> None:
        if holder in self._holders:
            self._holders[holder] = version
            self._release_version()

    def _give_up(self, holder: object) -> None:
        self._holders.pop(holder, None)
        if self._holders:
            self._release_version()
        else:
            self.until, self._renewed = -inf, None
            self.member.use_lease(False)

    def _release_version(self) -> None:
        if self._holders and self._installed is not None and self._is_released:
            self.member.release(*self._installed)
            self._extend()

    @property
    def _is_released(self) -> bool:
        return all(version == self._installed for version in self._holders.values())

    def _extend(self) -> None:
        if self._renewed is not None and self._is_released:
            self.until = max(self.until, self._renewed.until)

    def _serve_survey(self) -> None:
        if not self._serves_survey:
            self._serves_survey = True
            serve_survey(self.member.calls, lambda: [block.status() for block in self.blocks])
