"""Planted bugs of votes and updates, which worlds with members without a vote find.

Each function breaks one rule, in every process, until ``plant`` is undone: see ``mutants.py``.
"""

from collections.abc import Iterable
from typing import Any

import pytest

from rapid.consensus.instance import Instance
from rapid.detection.credibility import Credibility
from rapid.detection.subject_reports import SubjectReports
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Removal
from rapid.overlay.member import Endpoint
from rapid.protocol.epoch import audience
from rapid.protocol.epoch.agreement import Agreement
from rapid.protocol.membership import Membership
from rapid.protocol.messages import UpdateRequest


def gossip_with_all(plant: pytest.MonkeyPatch) -> None:
    """Members without a vote receive the proposals and votes of the others. That alone breaks no rule."""

    def gossip_neighbours(configuration: Configuration, *rest: object) -> tuple[tuple[Endpoint, ...], None]:
        return configuration.endpoints, None

    plant.setattr(audience, "gossip_neighbours", gossip_neighbours)


def votes_of_the_fleet_count(plant: pytest.MonkeyPatch) -> None:
    """Members without a vote take part in the agreement, by their place among all members."""
    real = Configuration.voter_index

    def voter_index(configuration: Configuration, endpoint: Endpoint) -> int | None:
        place = configuration.index(endpoint)
        found = real(configuration, endpoint)
        return place % configuration.voter_count if found is None and place is not None else found

    gossip_with_all(plant)
    plant.setattr(Configuration, "voter_index", voter_index)
    plant.setattr(Configuration, "votes", lambda configuration, endpoint: endpoint in configuration)


def quorum_of_all_members(plant: pytest.MonkeyPatch) -> None:
    """The quorum is a majority of the members, not of the voters."""
    real = Agreement.__init__

    def init(agreement: Agreement, context: Any, configuration: Configuration, *rest: Any) -> None:
        real(agreement, context, configuration, *rest)
        agreement.instance = Instance(configuration.size, configuration.voter_index(context.me))

    plant.setattr(Agreement, "__init__", init)


def promoted_member_votes_at_once(plant: pytest.MonkeyPatch) -> None:
    """A member votes in the configuration in which it asks for a vote."""
    real = Membership.start_update

    def start_update(state: Membership, now: float) -> None:
        real(state, now)
        epoch, mine = state.epoch, state.configuration
        if state.update is None:
            return
        wanted = state.update.wanted
        if wanted.votes and not epoch.votes:
            epoch.votes = True
            before = mine.endpoints[: mine.endpoints.index(wanted.endpoint)]
            instance = epoch.agreement.instance
            instance.me = mine.count_voters(before) % mine.voter_count
            instance._bit = 1 << instance.me

    gossip_with_all(plant)
    plant.setattr(Membership, "start_update", start_update)


def late_update_requests_count(plant: pytest.MonkeyPatch) -> None:
    """A request for an update applies to any later configuration, so that it may take a later one back."""
    real = Membership.on_update_request

    def on_update_request(state: Membership, request: UpdateRequest, now: float) -> None:
        request.version = max(request.version, state.configuration.version)
        real(state, request, now)

    plant.setattr(Membership, "on_update_request", on_update_request)
    # otherwise such requests are too rare
    plant.setattr("rapid.protocol.update_procedure.needs_help", lambda *_: True)


def cut_may_leave_no_voter(plant: pytest.MonkeyPatch) -> None:
    plant.setattr("rapid.detection.proposal.with_voter", lambda configuration, cut, doubtful: cut)
    plant.setattr(Configuration, "problem_of_voters", lambda configuration, cut: None)


def failures_of_the_fleet_reset_the_epoch(plant: pytest.MonkeyPatch) -> None:
    """All members that have failed are compared with the failures that the voters tolerate."""

    def voters_failed(configuration: Configuration, removed: Iterable[Removal]) -> int:
        return sum(not removal.left for removal in removed)

    plant.setattr(Configuration, "voters_failed", voters_failed)


def one_witness_is_enough(plant: pytest.MonkeyPatch) -> None:
    """What a single voter does not reach counts as unreachable."""

    def is_unreachable(credibility: Credibility, reports: SubjectReports) -> bool:
        return reports.unreached_by > 0

    plant.setattr(Credibility, "is_unreachable", is_unreachable)


def needed_voter_gives_up(plant: pytest.MonkeyPatch) -> None:
    """A leaver ends at its timeout, although the others need its vote."""
    plant.setattr("rapid.protocol.leave_procedure.longest_leave", lambda settings: settings.leave_timeout)
    plant.setattr("rapid.protocol.vote_check.VoteCheck.is_spare", lambda *_: True)


def heir_is_not_asked(plant: pytest.MonkeyPatch) -> None:
    """The last vote goes to a member that has not been heard from."""
    plant.setattr("rapid.protocol.epoch.departures.list_heirs", lambda *_: [])
