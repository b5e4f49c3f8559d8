"""Keeps a context's offer in the views while it may hold locks, so the grantor can skip all other members."""

from collections.abc import Callable
from concurrent.futures import Future

from rapid._features.work.assignment import find_offers
from rapid._member.runtime.services.lease_rules import Offer
lazy from rapid._member.runtime.services import Services
lazy from rapid._member.runtime.services.member_lease import Work
lazy from rapid.views.view import View


class LockOffer:
    """Publishes an inactive offer, which tells the grantor that this member may hold locks.

    The grantor's singleton withdraws its own offer while holders may still be cleaning up. This offer stays
    until the context is unregistered. All methods run on the library's thread.

    Args:
        services: The member.
        context: The registered context.
        name: The name of its singleton.
        follow: Called with each view that shows the offer, and with None for any other view.
    """

    def __init__(
        self, services: Services, context: Work, name: str, follow: Callable[[View | None], None]
    ) -> None:
        self._services, self._context, self._follow = services, context, follow
        # otherwise like the singleton's own offer, so that the member announces only one of them
        self._offer = Offer("singleton", name, float(services.settings.lease), active=False, weight=1.0)
        self._view: View | None = None
        self._announce()

    def follow(self, view: View | None) -> None:
        """Apply the next view, or None when this member is out of the cluster. Retry a failed offer."""
        self._view = view
        if self._announced.done() and self._announced.exception() is not None:
            self._announce()  # a member that did not support metadata updates may have left
        self._pass_on()

    def withdraw(self) -> None:
        """Withdraw the offer that says this member may hold locks. Call it only when no lock is held.

        Doing so early, together with the offer to be the grantor, saves a view change.
        """
        self._services.lease.offer(self._context, None)

    def _announce(self) -> None:
        self._announced: Future[View] = self._services.lease.offer(self._context, self._offer)
        # no view follows if the last one has an equal offer already
        self._announced.add_done_callback(lambda _: self._services.call(self._pass_on))

    def _pass_on(self) -> None:
        view, me, offer = self._view, self._services.endpoint, self._offer
        is_shown = view and self._is_announced_in(view) and find_offers(view, me, offer.kind, offer.name)
        self._follow(view if is_shown else None)

    def _is_announced_in(self, view: View) -> bool:
        """Return whether a view is recent enough to show this context's offer, not an earlier context's."""
        if not self._announced.done() or self._announced.exception() is not None:
            return False
        first = self._announced.result()
        if first.cluster_id != view.cluster_id:
            # the reader of the views is either ahead of that one, or behind the member
            return self._services.view is not None and self._services.view.cluster_id == view.cluster_id
        return first.version <= view.version
