"""The rules Listed and Dropped of docs/internals/ownership.md, for a wait of 10 s and a drift of a tenth."""

from itertools import pairwise

import pytest

from rapid.protocol.clearance.listing import (
    DEFAULT_WAIT,
    SHORTEST_WAIT,
    Listing,
    listing_validity,
    wait_for_lag,
    wait_unit,
)
from rapid.settings import Settings
from tests.protocol.harness import at

ME, OTHER = at(0), at(1)
VALID, WAIT = 5.4, 11.0


def answer(listing, addresses, *times):
    """Record prompt answers, and return for each whether it has ended a lapse."""
    return [listing.record(addresses, now, now) for now in times]


def test_the_wait_is_counted_in_leases_or_in_searches():
    assert wait_unit(Settings.lan(lease=7, probe_interval=1)) == 5
    assert wait_unit(Settings.lan(lease=4, probe_interval=3)) == 6


def test_a_new_member_is_not_listed_and_knows_of_nobody():
    listing = Listing(ME, 10, 6)
    assert (listing.is_listed(-1e9), listing.is_informed, listing.addresses) == (False, False, ())


def test_a_member_is_listed_from_the_beginning_of_the_look_up():
    listing = Listing(ME, 10, 6)
    listing.record([ME, OTHER], 0, 3)
    assert listing.addresses == (ME, OTHER)
    assert listing.is_listed(VALID - 0.01)
    assert not listing.is_listed(VALID)


@pytest.mark.parametrize(("addresses", "now"), [([], 0), ([OTHER], 0), ([ME], VALID)])
def test_an_answer_without_this_member_or_a_late_one_lists_nothing(addresses, now):
    listing = Listing(ME, 10, 6)
    assert listing.record(addresses, 0, now) is False
    assert (listing.is_listed(0), listing.addresses) == (False, ())


def test_an_address_is_dropped_after_the_whole_wait():
    listing = Listing(ME, 10, 6)
    answer(listing, [ME, OTHER], 0)
    answer(listing, [ME], 4, 8, WAIT - 0.01)
    assert (OTHER in listing.recent, listing.is_informed) == (True, False)
    answer(listing, [ME], WAIT)
    assert (OTHER in listing.recent, listing.is_informed) == (False, True)


def test_the_wait_runs_from_the_end_of_one_look_up_to_the_beginning_of_another():
    listing = Listing(ME, 10, 6)
    listing.record([ME, OTHER], 0, 1)
    answer(listing, [ME], 4, 8)
    listing.record([ME], WAIT + 0.5, WAIT + 2)
    assert (OTHER in listing.recent, listing.is_informed) == (True, False)


def test_a_failed_look_up_drops_nobody_and_ends_nothing():
    listing = Listing(ME, 10, 6)
    answer(listing, [ME], 0, 4)
    answer(listing, [ME, OTHER], 5)
    answer(listing, [ME], 8, 12, 15)
    assert listing.is_informed
    answer(listing, [], 17)
    assert (OTHER in listing.recent, listing.is_informed, listing.is_listed(17)) == (True, False, True)


@pytest.mark.parametrize("fails", [False, True])
def test_the_wait_begins_anew_after_a_lapse(fails):
    listing = Listing(ME, 10, 6)
    assert answer(listing, [ME], 0, 4, 8, 12) == [True, False, False, False]
    assert listing.is_informed
    if fails:
        answer(listing, [], 18)
        assert not listing.is_informed
    assert answer(listing, [ME], 20, 24, 28, 30) == [True, False, False, False]
    assert not listing.is_informed
    answer(listing, [ME], 20 + WAIT)
    assert listing.is_informed


def test_an_unlisted_member_does_not_collect_addresses_for_ever():
    listing = Listing(ME, 10, 6)
    for number in range(1, 100):
        answer(listing, [at(number)], number)
    assert len(listing.recent) == WAIT


def test_a_failed_look_up_does_not_shorten_the_wait():
    listing = Listing(ME, 10, 6)
    answer(listing, [ME], 0)
    answer(listing, [], 1)
    assert not listing.is_informed


@pytest.mark.parametrize("between", [[], [OTHER], None], ids=["failed", "without this member", "slow"])
def test_the_wait_begins_anew_when_the_series_of_answers_breaks(between):
    listing = Listing(ME, 10, 6)
    answer(listing, [ME], 0, 4, 8, 12)
    assert (listing.is_informed, listing.was_interrupted) == (True, False)
    if between is not None:
        answer(listing, between, 13)
    again = 16.25 if between is None else 14
    assert not any(answer(listing, [ME], again, again + 4, again + 8, again + WAIT - 0.01))
    assert (listing.is_informed, listing.was_interrupted) == (False, True)
    answer(listing, [ME], again + WAIT)
    assert listing.is_informed


@pytest.mark.parametrize(("last", "relies"), [(9.9, False), (10, True)])
def test_a_brief_listing_counts_only_until_the_next_omission(last, relies):
    listing = Listing(ME, 10, 6)
    answer(listing, [ME], 0, 4)
    answer(listing, [OTHER], 5)
    assert answer(listing, [ME], 6, last) == [False, False]
    answer(listing, [], 10.5)
    assert listing.is_listed(11)
    answer(listing, [OTHER], 11)
    assert listing.is_listed(11) == relies


def test_a_new_member_stays_listed_while_two_caches_answer_in_turn():
    listing = Listing(ME, 10, 6)
    for now in range(30):
        answer(listing, [OTHER] if now % 2 else [ME, OTHER], now)
        assert listing.is_listed(now)


@pytest.mark.parametrize(("lag", "lease"), [(30, 2), (2.8, 2), (2.8, 4), (1.6, 4), (8, 10)])
def test_the_wait_for_a_lag_also_covers_a_listing_and_a_lease(lag, lease):
    wait = wait_for_lag(lag)
    assert wait / 4 < listing_validity(wait, Settings(lease=lease)) <= wait - lag - lease + 1e-9


def test_the_presets_keep_the_waits_of_the_last_release():
    """While members differ in their waits, a partition can give two owners."""
    assert [DEFAULT_WAIT * wait_unit(one) for one in (Settings.local(), Settings(), Settings.wan())] == [
        7,
        14,
        70,
    ]


@pytest.mark.parametrize("probe_interval", [0.6, 1])
def test_the_wait_grows_steadily_with_the_lease_and_always_covers_it(probe_interval):
    settings = [Settings(lease=tenths / 10, probe_interval=probe_interval) for tenths in range(10, 300)]
    assert all(0 <= longer - shorter < 0.11 for shorter, longer in pairwise(map(wait_unit, settings)))
    for one in settings:
        shortest = SHORTEST_WAIT * wait_unit(one)
        assert listing_validity(shortest, one) > shortest / 4
