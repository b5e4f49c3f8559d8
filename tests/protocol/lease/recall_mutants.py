"""Planted bugs: each breaks one condition of the rule **Recall** in docs/internals/ownership.md."""

from copy import copy
from dataclasses import replace
from math import inf

from rapid.protocol.lease.drift import at_least
from rapid.protocol.lease.keeper import LeaseKeeper
from rapid.protocol.lease.own_lease import OwnLease
from rapid.protocol.lease.recall import Recall
from rapid.protocol.lease_roles.leasing import Leasing
from rapid.protocol.messages import Lease, LeaseGrant, LeaseQuery, LeaseRequest


def around(plant, owner, name):
    """Replace a method by the decorated function, which gets the real one first."""
    real = getattr(owner, name)
    return lambda wrapper: plant.setattr(owner, name, lambda *args: wrapper(real, *args))


def forget(plant, is_forgotten):
    @around(plant, Leasing, "receive")
    def _(receive, leasing, message, *rest):
        heard_at = leasing._context.lease.recall._heard_at
        before = heard_at.get(message.sender, -inf)
        receive(leasing, message, *rest)
        if is_forgotten(message):
            heard_at[message.sender] = before


def without_seats(view):
    changed = copy(view)
    changed._non_voters, changed.seats = view._non_voters - len(view.seats), ()  # as many voters as before
    return changed


def voters_forget_their_keepers(plant):
    forget(plant, lambda message: isinstance(message, LeaseQuery | Lease))


def keepers_forget_requests(plant):
    forget(plant, lambda message: isinstance(message, LeaseRequest) and not message.relay)


def keepers_forget_attached_requests(plant):
    forget(plant, lambda message: isinstance(message, LeaseGrant))


def relays_forget_requests(plant):
    forget(plant, lambda message: isinstance(message, LeaseRequest) and message.relay)


def members_that_left_are_forgotten(plant):
    @around(plant, Recall, "follow")
    def _(follow, recall, view, cut, now):
        for gone in cut.removed if cut else ():
            if gone.left:
                recall._heard_at.pop(gone.endpoint, None)
        follow(recall, view, cut, now)


def seats_are_forgotten(plant):
    @around(plant, Recall, "hear")
    def _(hear, recall, sender, now):
        if sender in recall._view:
            hear(recall, sender, now)


def earlier_cuts_are_forgotten(plant):
    @around(plant, Recall, "follow")
    def _(follow, recall, *change):
        recall.latest = -inf
        follow(recall, *change)


def a_new_process_recalls_nothing(plant):
    @around(plant, Recall, "follow")
    def _(follow, recall, *change):
        is_new = recall._view is None
        follow(recall, *change)
        recall.latest = -inf if is_new else recall.latest


def skipped_versions_remove_nobody(plant):
    @around(plant, Recall, "follow")
    def _(follow, recall, view, cut, now):
        latest, skips = recall.latest, cut is None and recall._view is not None
        follow(recall, view, cut, now)
        recall.latest = latest if skips else recall.latest


def a_majority_never_goes(plant):
    plant.setattr(Recall, "_count_lost_votes", lambda *_: -inf)


def a_majority_goes_only_in_one_cut(plant):
    @around(plant, Recall, "_count_lost_votes")
    def _(count, recall, *change):
        recall._ended_at.clear()
        return count(recall, *change)


def resigned_votes_are_not_counted(plant):
    @around(plant, Recall, "_count_lost_votes")
    def _(count, recall, last, cut, now):
        return count(recall, last, replace(cut, updated=()), now)


def seats_count_as_members(plant):
    @around(plant, Recall, "_count_lost_votes")
    def _(count, recall, last, cut, now):
        return count(recall, without_seats(last), cut, now)


def no_record_means_no_lease(plant):
    @around(plant, LeaseKeeper, "on_granted")
    def _(on_granted, keeper, grant, now):
        return on_granted(keeper, replace(grant, recalled=grant.recalled or 0.0), now)


def the_last_answer_decides(plant):
    @around(plant, LeaseKeeper, "on_granted")
    def _(on_granted, keeper, grant, now):
        if grant.sender in keeper._unreleased:
            keeper._recalled_until = -inf
        return on_granted(keeper, grant, now)


def recalled_leases_ignore_drift(plant):
    @around(plant, OwnLease, "begin")
    def _(begin, lease, *change):
        begin(lease, *change)
        lease.recalled_until -= at_least(lease.duration) - lease.duration


MUTANTS = (
    voters_forget_their_keepers,
    keepers_forget_requests,
    keepers_forget_attached_requests,
    relays_forget_requests,
    members_that_left_are_forgotten,
    seats_are_forgotten,
    earlier_cuts_are_forgotten,
    a_new_process_recalls_nothing,
    skipped_versions_remove_nobody,
    a_majority_never_goes,
    a_majority_goes_only_in_one_cut,
    resigned_votes_are_not_counted,
    seats_count_as_members,
    no_record_means_no_lease,
    the_last_answer_decides,
    recalled_leases_ignore_drift,
)
