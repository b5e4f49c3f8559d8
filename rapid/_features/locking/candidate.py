"""Keeps a stopping member, or one without a vote, from becoming the grantor while a better one could be.

The first may be killed, and the second is often a batch job that is far away or short-lived. Every lock would
depend on it. It only withholds its offer. The election among the offers is the same in all releases, so they
cannot disagree.
"""

from math import inf
from typing import override

from rapid._features.work.singleton import singleton
from rapid._member.runtime.services.lease_rules import Offer
lazy from rapid._member.runtime.services import Services
lazy from rapid.views.view import View


class Candidate(singleton):
    """The singleton that elects the grantor. Its methods run on the library's thread."""

    def follow(self, view: View) -> None:
        """Make or withdraw the offer to be the grantor, as this view requires."""
        if self._supervisor is None or (state := self._supervisor.state).exit_began < inf:
            return
        assert state.offer is not None, "it has a function to run"
        if state.offer.active != self._may_stand(view, stands=state.offer.active):
            state.offer = state.offer._replace(active=not state.offer.active)
            state.announce()

    @override
    def _create_offer(self, services: Services) -> Offer | None:
        offer = super()._create_offer(services)
        return offer and offer._replace(active=self._may_stand(services.require_view()))

    def _may_stand(self, view: View, *, stands: bool = False) -> bool:
        me = view.member(self._services.endpoint)
        if me is not None and me.votes and not me.stopping:
            return True
        # a sick member's offer is inactive
        offering = view.offering("singleton", self._job.name)
        others = [member for member in view.members if member in offering and member is not me]
        if me is not None and me.stopping:
            # a move between two stopping members would only stall their last requests
            return all(stands and member.stopping for member in others)
        return not any(member.votes and not member.stopping for member in others)
