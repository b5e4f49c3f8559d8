"""The lease interface: everything that singletons and shards need from their member."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from math import inf
from typing import TYPE_CHECKING, Protocol

from rapid.protocol.lease.durations import Durations
from rapid.protocol.lease.offers import Offer
from rapid.runtime.services.announcer import Announcer
from rapid.runtime.services.clock import clock
from rapid.runtime.services.kept_items import Kept, serve_kept_items
from rapid.runtime.services.survey import serve_survey

if TYPE_CHECKING:
    from rapid.overlay.configuration import Configuration
    from rapid.overlay.member import Endpoint, NodeId
    from rapid.protocol.outputs import Installed, LeaseRenewed
    from rapid.runtime.feed import Changes, Feed
    from rapid.runtime.services.environment import Environment
    from rapid.settings import Settings
    from rapid.transport.calls import Calls
    from rapid.views.view import View
    from rapid.views.work_status import WorkStatus

Version = tuple[str, int]
"""The id of a cluster, and the version of a view in it."""


class RunningMember(Protocol):
    """The member behind a client. ``use_lease`` and ``release`` run on the library's thread."""

    @property
    def endpoint(self) -> Endpoint: ...
    @property
    def node_id(self) -> NodeId: ...
    @property
    def calls(self) -> Calls: ...
    @property
    def environment(self) -> Environment: ...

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
    def kept(self) -> Kept: ...
    def retire(self) -> Future[None]: ...
    def status(self) -> WorkStatus: ...


class LeaseClient:
    """Shares one member's lease among its blocks, and has their offers announced. Thread-safe.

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
        self.inherited: Version = ("", 0)
        """The last version in which an ended block, or an earlier process with this state file, had items."""
        self.share_deadline: Callable[[], None] = lambda: None
        """Records that another process may work until the lease ends, even after this one has died."""
        self.has_stopped_work: Callable[[NodeId], bool] = lambda node_id: False
        """Returns whether a member has provably ended with all its work. Only on the library's thread."""
        self.configuration: Configuration | None = None
        """The newest one, with the marks that views hide. Only on the library's thread."""
        self._lock = threading.Lock()
        self._feed = feed
        self._announcer = Announcer(member, lambda: feed.closed, idle=idle)
        self._blocks: dict[Block, None] = {}
        self._named: dict[tuple[str, str], tuple[Block, ...]] = {}
        self._serves = False
        # only on the library's thread
        self._holders: dict[object, None] = {}
        self._unreleased: set[object] = set()
        """The holders that have not released the installed version."""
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
    def is_wanted(self) -> bool:
        """Whether any holder needs the lease."""
        return bool(self._holders)

    def explain(self, problem: str, guess: str = "") -> str:
        """Add the cause that the member knows, or else ``guess``, to the text of an error."""
        return self._feed.explain(problem, guess)

    @property
    def blocks(self) -> tuple[Block, ...]:
        """The blocks that are entered."""
        return tuple(self._blocks)

    def find_blocks(self, kind: str, name: str) -> dict[Block, Offer]:
        """Return the entered blocks that offer to work under this name, with their offers."""
        return {block: offer for block in self._named.get((kind, name), ()) if (offer := block.offer)}

    def changes(self) -> Changes:
        """Return a reader that gets each change first. Other readers wait until it asks for the next one."""
        return self._feed.reader(first=True)

    def register(self, block: Block) -> None:
        """Add a block to the member's status."""
        self._blocks[block] = None
        if (offer := block.offer) is not None:
            with self._lock:
                self._named[offer.kind, offer.name] = (*self.find_blocks(offer.kind, offer.name), block)
            self.member.call(self._serve)

    def unregister(self, block: Block) -> None:
        """Remove a block that has ended. Its offer is withdrawn soon afterwards."""
        self._blocks.pop(block, None)
        if (offer := block.offer) is not None:
            with self._lock:
                key = offer.kind, offer.name
                if others := tuple(one for one in self._named.get(key, ()) if one is not block):
                    self._named[key] = others
                else:
                    self._named.pop(key, None)
        self._announcer.let_expire(block)

    def report_hang(self, block: object, reason: str | None) -> None:
        """Make the member not ready for this reason, or ready again with None."""
        if reason is None:
            self._feed.hangs.pop(block, None)
        else:
            self._feed.hangs[block] = reason

    # offers

    def offer(self, block: object, offer: Offer | None) -> Future[View]:
        """Announce a block's offer, or withdraw it with None. The future gives the first view with it."""
        return self._announcer.offer(block, offer)

    @property
    def has_many_blocks(self) -> bool:
        """Whether a view change for each block would take too long."""
        return self._announcer.has_many

    def with_marks(self, metadata: Mapping[str, str]) -> dict[str, str]:
        """Return the metadata with the library's present marks in place of earlier ones."""
        return self._announcer.with_marks(metadata)

    # the lease

    def acquire(self, holder: object) -> None:
        """Keep the lease renewed for a holder. A registered block gets each renewal."""
        self.member.call(lambda: self._acquire(holder))

    def release(self, holder: object, cluster_id: str, version: int) -> None:
        """Confirm that the holder's work that this version takes away has stopped."""
        self.member.call(lambda: self._release(holder, (cluster_id, version)))

    def give_up(self, holder: object, last_owned: Version | None = None) -> None:
        """Confirm that the holder works on nothing, and never will. It had items until ``last_owned``."""
        if last_owned is not None:
            with self._lock:
                is_present = self.view is not None and self.view.cluster_id == last_owned[0]
                if is_present and (last_owned[0] != self.inherited[0] or last_owned > self.inherited):
                    self.inherited = last_owned
        self.member.call(lambda: self._give_up(holder))

    # the remaining methods run on the library's thread

    def on_installed(self, event: Installed) -> None:
        """Take a new version, before the blocks learn of it."""
        configuration = self.configuration = event.configuration
        self.durations.follow(configuration, clock())
        installed = str(configuration.cluster_id), configuration.version
        if self._installed is None:
            self.inherited = installed
        self._installed, self._renewed = installed, None
        self._announcer.on_installed(configuration.level)
        # a holder that is no block has nothing to release
        self._unreleased = self._holders.keys() & self._blocks.copy()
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
        self._holders[holder] = None
        if len(self._holders) == 1:
            self.member.use_lease(True)
        elif self._renewed is not None and holder in self._blocks:
            holder.on_renewed(self._renewed)

    def _release(self, holder: object, version: Version) -> None:
        if holder in self._holders and version == self._installed:
            self._unreleased.discard(holder)
            self._release_version()

    def _give_up(self, holder: object) -> None:
        self._holders.pop(holder, None)
        self._unreleased.discard(holder)
        if self._holders:
            self._release_version()
        else:
            self.until, self._renewed = -inf, None
            self.member.use_lease(False)

    def _release_version(self) -> None:
        if self._holders and self._installed is not None and not self._unreleased:
            self.member.release(*self._installed)
            self._extend()

    def _extend(self) -> None:
        if self._renewed is not None and not self._unreleased:
            self.until = max(self.until, self._renewed.until)

    def _serve(self) -> None:
        if not self._serves:
            self._serves = True
            serve_survey(self.member.calls, lambda: [block.status() for block in self.blocks])
            serve_kept_items(self.member.calls, lambda: self.member.node_id, self._find_kept)

    def _find_kept(self, kind: str, name: str) -> list[Kept]:
        """Return what each block of this name keeps. A block that is entered later begins with no item."""
        found = [block.kept() for block in self.find_blocks(kind, name)]
        return found or [Kept(*(self._installed or ("", 0)), ())]
