"""Shares a member's lease among its exclusive work, and announces the offers of that work.

The node has one lease, but a member may run many contexts, on several event loops, and each learns of a view
at its own pace. Once all members have *released* a view, new owners can usually start their items without
waiting for the old leases to expire (docs/internals/ownership.md). If this member released a view while one
of its contexts still ran a lost item, that item would have two owners.

So this class collects a release from every context that holds the lease, and only then releases the view at
the node. Until then, a renewal does not extend ``MemberLease.until``. The node renews the lease only while
there is a holder.

Releasing each view as soon as the node installs it would be simpler, but the node cannot know when work on
another thread has stopped. A lease for each context would be safe, but would multiply the renewals.
"""

from collections.abc import Callable, Mapping
from concurrent.futures import Future
from math import inf
from typing import Protocol
lazy from asyncio import AbstractEventLoop

from rapid._base.concurrency.originals import Lock
from rapid._member.process.clock import clock
from rapid._member.runtime.announcer import Announcer
from rapid._member.runtime.services.kept_items import Kept, serve_kept_items
from rapid._member.runtime.services.survey import Surveyed, serve_survey
from rapid.errors import SettingsError
from rapid.overlay.age import OwnAge
from rapid.protocol.lease.durations import Durations
from rapid.protocol.lease.offers import Offer
lazy from rapid._member.runtime.feed import Feed
lazy from rapid._member.runtime.running import RunningMember
lazy from rapid.overlay.member import NodeId
lazy from rapid.protocol.outputs import Installed, LeaseRenewed
lazy from rapid.settings import Settings
lazy from rapid.views.view import View

__all__ = ["LeasedContext", "MemberLease", "Version", "Work"]

type Version = tuple[str, int]
"""The id of a cluster, and the version of a view in it."""
ALONE = "rapid.alone"
"""The metadata key by which a member that founds alone makes its joiners refuse exclusive work."""


class Work(Surveyed, Protocol):
    """The member's interface to anything that works under its lease. Any thread may call the methods."""

    def on_renewed(self, event: LeaseRenewed) -> None:
        """Handle a renewal of the member's lease. Called on the library's thread."""


class LeasedContext(Work, Protocol):
    """The member's interface to a context whose items the views assign: a singleton or a set of shards."""

    @property
    def offer(self) -> Offer | None:
        """The context's offer; None if the context takes no items, or needs no lease."""

    @property
    def loop(self) -> AbstractEventLoop:
        """The event loop that runs the context."""

    def kept(self) -> Kept:
        """Return the items that have moved to other members, but whose work is still stopping here."""

    def retire(self) -> Future[None]:
        """Hand off all items, because the member leaves."""

    def step_down(self) -> None:
        """Prepare for a kill, but cut no work without state: the program handles a SIGTERM, and goes on."""

    def cancel_work(self) -> None:
        """Cut the hand-offs of :meth:`retire` short, because their time is up."""

    def report_lost_state(self, reason: str) -> None:
        """Log that the items' state was not handed off, if they have any."""


class MemberLease:
    """Shares one member's lease among its contexts, and announces their offers. Thread-safe.

    A context reads ``services.changes(first=True)``, and is a *holder* of the lease between :meth:`acquire`
    and :meth:`give_up`. It calls :meth:`release` for each view, once it has stopped the items that it loses
    in that view.
    """

    def __init__(
        self, member: RunningMember, feed: Feed, settings: Settings, metadata: Mapping[str, str]
    ) -> None:
        self.clock: Callable[[], float] = member.environment.clock
        self.durations: Durations = Durations(settings.lease)
        self.until: float = -inf
        """The time until which every holder may rely on the member's lease."""
        self.hurried = False
        """Whether a hand-off was interrupted, as by a second Ctrl-C, so the member should leave quickly."""
        self.runs_out = False
        """Whether the lease is left to expire on purpose, because SIGTERM is ending the process."""
        self.inherited: Version = ("", 0)
        """The last view in which an exited context, or an earlier process of this member, may have had
        items."""
        self.share_deadline: Callable[[], None] = member.share_deadline
        """Records that another process may work until the lease ends, even after this one has died."""
        self.has_stopped_work: Callable[[NodeId], bool] = member.has_stopped_work
        """Returns whether a member has provably ended with all its work. Only on the library's thread."""
        self.explain_lapse: Callable[[], str] = member.explain_lapse
        """Returns the likely reason why the lease was not renewed, with the remedy."""
        self._lock = Lock()
        self._member = member
        self._feed = feed
        self._announcer = Announcer(member, lambda: feed.closed, metadata)
        self.age: OwnAge = OwnAge()
        """The metadata entry with this member's age. A change is published by the next announcement."""
        self.is_warming_up: bool = False
        """Whether a new member's first lease is waiting for the witness, and no longer than is normal."""
        self._work: dict[Work, None] = {}
        self._contexts: dict[LeasedContext, None] = {}
        self._named: dict[tuple[str, str], tuple[LeasedContext, ...]] = {}
        self._serves = False
        # only on the library's thread
        self._holders: dict[object, None] = {}
        self._unreleased: set[object] = set()
        """The holders that have not released the installed version."""
        self._outlasting: set[object] = set()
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
        """Whether any context or other user needs the member's lease to be renewed."""
        return bool(self._holders)

    @property
    def work(self) -> tuple[Work, ...]:
        """All registered work, in the order of its registration."""
        return tuple(self._work)

    @property
    def contexts(self) -> tuple[LeasedContext, ...]:
        """The contexts of singletons and shards that this member is in."""
        return tuple(self._contexts)

    def find_contexts(self, kind: str, name: str) -> dict[LeasedContext, Offer]:
        """Return this member's contexts that have an offer of this kind and name, each with its offer."""
        return {context: offer for context in self._named.get((kind, name), ()) if (offer := context.offer)}

    def register(self, work: Work) -> None:
        """Show work in the member's status, and pass it the renewals once it has acquired the lease."""
        self._work[work] = None

    def unregister(self, work: Work) -> None:
        """Remove work that has ended. Its offer is withdrawn soon afterwards."""
        self._work.pop(work, None)
        self._announcer.let_expire(work)

    def register_context(self, context: LeasedContext) -> None:
        """Register a context of shards or a singleton, whose items are handed off when the member leaves.

        Other members can then ask which of its items are still stopping.
        """
        self.register(context)
        self._contexts[context] = None
        if (offer := context.offer) is not None:
            with self._lock:
                self._named[offer.kind, offer.name] = (*self.find_contexts(offer.kind, offer.name), context)
            self._member.call(self._serve)

    def unregister_context(self, context: LeasedContext) -> None:
        """Remove a context that has exited. Its offer is withdrawn soon afterwards."""
        self._contexts.pop(context, None)
        if (offer := context.offer) is not None:
            with self._lock:
                key = offer.kind, offer.name
                if others := tuple(one for one in self._named.get(key, ()) if one is not context):
                    self._named[key] = others
                else:
                    self._named.pop(key, None)
        self.unregister(context)

    # offers

    def offer(self, context: object, offer: Offer | None) -> Future[View]:
        """Announce a context's offer, or withdraw it with None. The future gives the view with the change."""
        return self._announcer.offer(context, offer)

    @property
    def has_many_contexts(self) -> bool:
        """Whether the member has so many contexts that a view change for each offer would take too long."""
        return self._announcer.has_many

    def with_marks(self, metadata: Mapping[str, str]) -> dict[str, str]:
        """Return the metadata with the library's own entries up to date."""
        marked = {key: value for key, value in self.age.with_mark(metadata).items() if key != ALONE}
        return self._announcer.with_marks(marked | {ALONE: ""} if self._member.founds_alone else marked)

    # the lease

    def require_one_cluster(self) -> None:
        """Raise SettingsError if, by default, a member's restart could found a second cluster."""
        if (founder := self._member.lone_founder) is not None:
            raise SettingsError(
                "seeds",
                f"{founder} founds a new cluster whenever it starts and reaches no other, so exclusive work"
                ' could run twice; give all members the same three seeds, as in seeds=["a:7400", "b:7400",'
                ' "c:7400"], or accept that risk with bootstrap_expect=1 (--bootstrap-expect 1)',
            )

    def acquire(self, holder: object) -> None:
        """Keep the member's lease renewed for ``holder``, such as a context, until :meth:`give_up`.

        A holder that was passed to :meth:`register` is told of each renewal.
        """
        self.require_one_cluster()
        self._member.guard_renewals()
        self._member.call(lambda: self._acquire(holder))

    def release(self, holder: object, cluster_id: str, version: int) -> None:
        """Confirm that a context (``holder``) has stopped all items that this view moves away from it."""
        self._member.call(lambda: self._release(holder, (cluster_id, version)))

    @property
    def is_held(self) -> bool:
        """Whether this member's lease is still valid, including a renewal that only serves a hand-off."""
        renewed = self._renewed
        return max(self.until, -inf if renewed is None else renewed.until) > self.clock()

    def give_up(self, holder: object, last_owned: Version | None = None) -> None:
        """Stop renewing the lease for a user (``holder``) that has ended all its work for good.

        ``last_owned`` is the last view in which that user owned items.
        """
        if last_owned is not None:
            with self._lock:
                is_present = self.view is not None and self.view.cluster_id == last_owned[0]
                if is_present and (last_owned[0] != self.inherited[0] or last_owned > self.inherited):
                    self.inherited = last_owned
        self._member.call(lambda: self._give_up(holder))

    # the remaining methods run on the library's thread

    def set_sick(self, reason: str | None) -> None:
        """Set the reason why the member is sick, or None, for :meth:`with_marks` to add to the metadata."""
        self._announcer.set_sick(reason)

    def set_stopping(self) -> None:
        """Have :meth:`with_marks` mark the member as stopping."""
        self._announcer.is_stopping = True

    def on_installed(self, event: Installed) -> None:
        """Record a new view, and expect each context to confirm that it has stopped the items that it loses.

        Call this before the contexts see the view. They confirm through :meth:`release`.
        """
        configuration = event.configuration
        self.durations.follow(configuration, clock())
        installed = str(configuration.cluster_id), configuration.version
        if self._installed is None:
            self.inherited = installed
        self._installed, self._renewed = installed, None
        self._announcer.on_installed()
        # a holder that is not registered has nothing to release
        self._unreleased = self._holders.keys() & self._work.copy()
        self._outlasting = {context for context in self.contexts if context.offer and context.offer.hurried}
        if self._holders:
            self._member.call(self._release_version)  # the node is still handling the input

    def on_renewed(self, event: LeaseRenewed) -> None:
        """Record a renewal of the member's lease, and pass it to the contexts that use the lease."""
        self._renewed = event
        self._extend()
        for work in self.work:
            if work in self._holders:
                work.on_renewed(event)

    def _acquire(self, holder: object) -> None:
        # a new holder has no work yet, and starts only with a lease on this version or a later one
        self._holders[holder] = None
        if len(self._holders) == 1:
            self._member.use_lease(True)
        elif self._renewed is not None and holder in self._work:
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
            self._member.use_lease(False)

    def _release_version(self) -> None:
        if self._holders and self._installed is not None and not self._unreleased:
            self._member.release(*self._installed)
        self._extend()

    def _extend(self) -> None:
        # work that outlasts a move may take hours, and its next owner waits for it whatever this lease says
        if self._renewed is not None and self._unreleased <= self._outlasting:
            self.until = max(self.until, self._renewed.until)

    def _serve(self) -> None:
        if not self._serves:
            self._serves = True
            serve_survey(self._member.calls, lambda: self.work)
            serve_kept_items(self._member.calls, lambda: self._member.node_id, self._find_kept)

    def _find_kept(self, kind: str, name: str) -> list[Kept]:
        """Return the moved items that each context of this name is still stopping; at least one entry."""
        found = [context.kept() for context in self.find_contexts(kind, name)]
        return found or [Kept(*(self._installed or ("", 0)), ())]
