"""Planted bugs of leases: each breaks one rule of docs/internals/ownership.md, in every process, until it is
undone.
"""

from collections.abc import Iterable
from math import inf
from typing import Any

import pytest

from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.lease import keeper, own_lease, ownership
from rapid.protocol.lease.keeper import LeaseKeeper
from rapid.protocol.lease.own_lease import OwnLease
from rapid.protocol.lease.ownership import Ownership
from rapid.protocol.lease_roles.relay import Relay
from rapid.protocol.membership import Membership
from rapid.protocol.messages import Lease


def voters_grant_after_voting(plant: pytest.MonkeyPatch) -> None:
    """Grant: a voter grants leases on its version for as long as it has that."""
    plant.setattr(Epoch, "grants_leases", property(lambda epoch: epoch.votes))


def one_grant_is_enough(plant: pytest.MonkeyPatch) -> None:
    """Duration: a lease does not need a majority."""
    plant.setattr(keeper, "classic_quorum", lambda voters: 1)


def lease_counts_from_the_answer(plant: pytest.MonkeyPatch) -> None:
    """Duration: a lease begins when its answer comes."""
    real = OwnLease.on_answered

    def answered(lease: OwnLease, message: Lease, now: float) -> bool:
        if message.number in lease.sent:
            lease.sent[message.number] = now
        return real(lease, message, now)

    plant.setattr(OwnLease, "on_answered", answered)


def drift_is_ignored(plant: pytest.MonkeyPatch) -> None:
    """Duration and begin: all clocks are taken for equal."""
    plant.setattr(own_lease, "at_most", lambda seconds: seconds)
    plant.setattr(own_lease, "at_least", lambda seconds: seconds)
    plant.setattr(ownership, "at_least", lambda seconds: seconds)


def keeper_conceals_the_age(plant: pytest.MonkeyPatch) -> None:
    """Age: a lease counts from the request, though the voters were asked before."""
    real = LeaseKeeper._answer

    def answer(keeper: LeaseKeeper, endpoint: Any) -> Any:
        to, lease = real(keeper, endpoint)
        lease.age = 0.0
        return to, lease

    plant.setattr(LeaseKeeper, "_answer", answer)


def relay_conceals_the_age(plant: pytest.MonkeyPatch) -> None:
    """Age: a neighbour passes its lease on as if it had just asked for it."""
    real = Relay._answer

    def answer(relay: Relay) -> None:
        relay._waiting = {
            member: (number, token, -inf) for member, (number, token, _) in relay._waiting.items()
        }
        real(relay)

    plant.setattr(Relay, "_answer", answer)


def later_leases_prolong_lost_work(plant: pytest.MonkeyPatch) -> None:
    """Count: a lease on any version counts for all work."""

    def extend(ownership: Ownership[Any]) -> None:
        ownership.until = max(ownership.until, ownership._lease[2])

    plant.setattr(Ownership, "_extend", extend)


def work_goes_on_over_a_gap(plant: pytest.MonkeyPatch) -> None:
    """Continue: versions that a member has not seen are taken for those that it has."""
    real = Ownership.follow

    def follow(ownership: Ownership[Any], *view: Any, skipped: bool, **times: float) -> list[Any]:
        return real(ownership, *view, skipped=False, **times)

    plant.setattr(Ownership, "follow", follow)


def releases_before_work_has_ended(plant: pytest.MonkeyPatch) -> None:
    """Release: each member says at once that it has released."""
    plant.setattr(OwnLease, "released", property(lambda lease: True))


def leaves_while_it_works(plant: pytest.MonkeyPatch) -> None:
    """Leave: a member asks for its removal though its application still works."""
    real = Membership.announce_leave

    def announce_leave(state: Membership, now: float) -> None:
        lease = state._context.lease
        until, lease.until = lease.until, -inf
        real(state, now)
        lease.until = until

    plant.setattr(Membership, "announce_leave", announce_leave)


def new_owners_do_not_wait(plant: pytest.MonkeyPatch) -> None:
    """Begin: a member begins with all that its version gives it."""

    def free(ownership: Ownership[Any], now: float) -> Iterable[Any]:
        return list(ownership._claims) if now < ownership.until else []

    plant.setattr(Ownership, "free", free)


def former_members_are_forgotten(plant: pytest.MonkeyPatch) -> None:
    """Begin: a version is settled though a member that has failed may still have a lease."""
    real = OwnLease.begin

    def begin(lease: OwnLease, *epoch: Any) -> None:
        real(lease, *epoch)
        lease.former_until = -inf

    plant.setattr(OwnLease, "begin", begin)


def extension_outlasts_its_announcement(plant: pytest.MonkeyPatch) -> None:
    """Extend: every later view counts as announcing the hand-off time."""
    real = Ownership.follow

    def follow(ownership: Ownership[Any], *view: Any, granted: float = 0.0, **rest: Any) -> list[Any]:
        return real(ownership, *view, granted=max(granted, ownership.loss.granted), **rest)

    plant.setattr(Ownership, "follow", follow)


def any_claim_accepts_a_hand_off(plant: pytest.MonkeyPatch) -> None:
    """Hand-off: the version that it names is not compared."""
    real = Ownership.receive
    plant.setattr(Ownership, "receive", lambda own, cluster, _, item: real(own, cluster, own._version, item))


def late_hand_off_skips_an_owner(plant: pytest.MonkeyPatch) -> None:
    """Hand-off: an item goes to the newest owner though one in between may have begun."""
    plant.setattr(Ownership, "may_hand_off", lambda *_: True)


def earlier_blocks_are_forgotten(plant: pytest.MonkeyPatch) -> None:
    """Hand-off: state is taken though an earlier block of this member may have worked since."""
    real = Ownership.__init__
    plant.setattr(Ownership, "__init__", lambda own, duration, *_: real(own, duration))


def an_answer_of_any_version_counts(plant: pytest.MonkeyPatch) -> None:
    """Begin: a former owner's answer frees items whatever version it has followed."""
    real = Ownership.holds_only

    def holds_only(own: Ownership[Any], holder: Any, cluster_id: Any, version: int, items: Any) -> None:
        real(own, holder, cluster_id, own._version, items)

    plant.setattr(Ownership, "holds_only", holds_only)


def former_losers_are_forgotten(plant: pytest.MonkeyPatch) -> None:
    """Begin: only the members that the newest view takes items from are awaited."""
    real = Ownership._note_losers

    def note_losers(own: Ownership[Any], *view: Any) -> None:
        own._losers = {}
        real(own, *view)

    plant.setattr(Ownership, "_note_losers", note_losers)


LEASE_MUTANTS = (
    extension_outlasts_its_announcement,
    any_claim_accepts_a_hand_off,
    late_hand_off_skips_an_owner,
    earlier_blocks_are_forgotten,
    an_answer_of_any_version_counts,
    former_losers_are_forgotten,
    voters_grant_after_voting,
    one_grant_is_enough,
    lease_counts_from_the_answer,
    drift_is_ignored,
    keeper_conceals_the_age,
    relay_conceals_the_age,
    later_leases_prolong_lost_work,
    work_goes_on_over_a_gap,
    releases_before_work_has_ended,
    leaves_while_it_works,
    new_owners_do_not_wait,
    former_members_are_forgotten,
)
