"""Keeps a block's offer in the views while it may hold locks, so that grantors need not ask other members."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from typing import TYPE_CHECKING

from rapid._features.work.assignment import find_offers
from rapid._member.runtime.services.lease_rules import Offer

if TYPE_CHECKING:
    from rapid._member.runtime.services import Services
    from rapid._member.runtime.services.lease_client import Work
    from rapid.views.view import View


class LockOffer:
    """Announces an inactive offer for the grantor's singleton, and passes on only the views that show it.

    The singleton withdraws its own offer while holders may still clean up. This one stays until the block is
    unregistered. It runs on the library's thread.

    Args:
        services: The member.
        block: The registered block.
        name: The name of its singleton.
        follow: Takes each view that shows the block, and None in place of any other.
    """

    def __init__(
        self, services: Services, block: Work, name: str, follow: Callable[[View | None], None]
    ) -> None:
        self._services, self._block, self._follow = services, block, follow
        self._offer = Offer("singleton", name, float(services.settings.lease), active=False)
        self._view: View | None = None
        self._announce()

    def follow(self, view: View | None) -> None:
        """Take the next view, or None when this member is in none."""
        self._view = view
        if self._announced.done() and self._announced.exception() is not None:
            self._announce()  # a member that knew no updates may have left
        self._pass_on()

    def withdraw(self) -> None:
        """Let the offer go with the singleton's, which saves a view. The block must have ended its locks."""
        self._services.lease.offer(self._block, None)

    def _announce(self) -> None:
        self._announced: Future[View] = self._services.lease.offer(self._block, self._offer)
        # no view follows if the last one has an equal offer already
        self._announced.add_done_callback(lambda _: self._services.call(self._pass_on))

    def _pass_on(self) -> None:
        view, me, offer = self._view, self._services.endpoint, self._offer
        is_shown = view and self._is_announced_in(view) and find_offers(view, me, offer.kind, offer.name)
        self._follow(view if is_shown else None)

    def _is_announced_in(self, view: View) -> bool:
        """Return whether an offer in this view is this block's. An earlier block's may be about to go."""
        if not self._announced.done() or self._announced.exception() is not None:
            return False
        first = self._announced.result()
        if first.cluster_id != view.cluster_id:
            # the reader of the views is either ahead of that one, or behind the member
            return self._services.view is not None and self._services.view.cluster_id == view.cluster_id
        return first.version <= view.version
