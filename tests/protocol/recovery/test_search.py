"""When members look their seeds up, and which addresses they probe."""

from dataclasses import replace
from itertools import pairwise
from math import inf
from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.protocol.lease.offers import OFFERS
from rapid.protocol.outputs import Discover
from rapid.protocol.recovery.search import PROBED_AT_ONCE, SCOUTS, STRAGGLER_TIME, Search
from rapid.settings import Settings
from tests.protocol.builders import configuration, new_context
from tests.protocol.harness import at

OUTSIDE = [at(number) for number in range(900, 910)]


class Searcher:
    """The search of the member at this place of the view. It records what it sends, with the times."""

    def __init__(self, size=3, place=0, missing=0, inside=1, leases=False, **settings):
        mine = configuration(size)
        self.context = new_context(mine.endpoints[place], Settings(**settings), Random(1), {})
        self.context.install(mine)
        if missing or inside:
            self.context.set_seeds((*OUTSIDE[:missing], *mine.endpoints[:inside]))
        self.context.lease.used = leases
        self.search = Search(self.context)
        self.search.schedule(0.0)
        self.lookups, self.probes = [], []

    def run(self, until):
        while (now := self.search.due) <= until:
            self.search.wake(now - 0.001)
            assert not self.context.outbox.drain()
            self.search.wake(now)
            assert self.search.due > now
            self.collect(now)
        return self

    def collect(self, now):
        for output in self.context.outbox.drain():
            if isinstance(output, Discover):
                self.lookups.append(now)
            else:
                self.probes.append((now, output.to, output.message))

    def probed(self):
        return [to for _, to, _ in self.probes]


def assert_gaps(times, shortest, longest):
    """Require pauses that spread over the whole range, and stay within it."""
    gaps, tenth = [later - earlier for earlier, later in pairwise([0.0, *times])], (longest - shortest) / 10
    assert shortest <= min(gaps) < shortest + tenth
    assert longest - tenth < max(gaps) <= longest


@pytest.mark.parametrize(("size", "longest"), [(2, 0.6), (6, 0.9), (100, 0.9)])
def test_scouts_probe_a_missing_seed_within_a_probe_interval(size, longest):
    searcher = Searcher(size, min(size, SCOUTS) - 1, missing=1).run(100.0)
    assert set(searcher.probed()) == {OUTSIDE[0]}
    assert searcher.context.stats["seeds_probed"] == len(searcher.probes)
    assert_gaps([at for at, _, _ in searcher.probes], longest / 2, longest)
    assert all(0.9 <= later - earlier <= 1.8 for earlier, later in pairwise([0.0, *searcher.lookups]))
    assert len(searcher.lookups) >= 50


def test_a_voter_is_a_scout_however_many_workers_precede_it():
    searcher = Searcher(2 * SCOUTS, 2 * SCOUTS - 1)
    assert not searcher.search.is_scout
    context, view = searcher.context, searcher.context.configuration
    members = [replace(one, votes=one.endpoint == context.me) for one in view.members]
    context.install(Configuration.of(view.cluster_id, view.version + 1, members, view.k))
    assert searcher.search.is_scout


def test_scouts_with_exclusive_work_look_their_seeds_up_within_two_probe_intervals():
    """That holds on a clock that is a tenth slow."""
    searcher = Searcher(leases=True).run(300.0)
    assert_gaps(searcher.lookups, 0.9, 1.8)
    assert not searcher.probes


@pytest.mark.parametrize("place", [0, SCOUTS])
@pytest.mark.parametrize("missing", [0, 1])
def test_an_idle_member_looks_once_before_it_grants_a_lease(place, missing):
    searcher = Searcher(SCOUTS + 1, place, missing, seed_probe_interval=500.0)
    context, search, waits = searcher.context, searcher.search, 3 * Settings().probe_timeout
    assert context.absence.may_grant(0.1)
    context.lease.used = True
    for _ in range(2):
        search.schedule(0.1)
    searcher.collect(0.1)
    assert (searcher.lookups, searcher.probed()) == ([0.1], OUTSIDE[:missing])
    assert not context.absence.may_grant(0.1)
    search.on_lookup(context.seeds, 0.2)
    assert context.absence.may_grant(0.09 + waits) == (not missing), "a seed outside gets time to answer"
    assert context.absence.may_grant(0.1 + waits)
    assert context.absence.on_rival(0.1 + waits), "a cluster that it finds may be working"


def test_the_offer_of_another_member_makes_a_scout_look_and_search_until_it_is_withdrawn():
    searcher = Searcher(seed_probe_interval=500.0)
    context, idle = searcher.context, searcher.context.configuration
    *others, worker = idle.members

    def install(metadata, now):
        context.install(
            Configuration.of(idle.cluster_id, 2, [*others, replace(worker, metadata=metadata)], 10)
        )
        searcher.search.schedule(now)
        searcher.collect(now)

    install({"role": "web"}, 0.0)
    assert not searcher.lookups
    install({OFFERS: "[]"}, 0.0)
    searcher.search.schedule(0.0)
    assert not context.absence.may_grant(0.0), "the look-up has not answered yet"
    assert len(searcher.run(10.0).lookups) > 5
    install({}, 10.0)
    assert max(searcher.run(100.0).lookups) < 12.0


def test_a_look_ends_when_the_last_seed_has_joined():
    searcher = Searcher(missing=1)
    context, search = searcher.context, searcher.search
    context.lease.used = True
    search.schedule(0.1)
    search.on_lookup(context.seeds, 0.1)
    search.schedule(0.2)
    assert not context.absence.may_grant(0.2)
    context.seeds = context.seeds[1:]
    search.schedule(0.3)
    assert context.absence.may_grant(0.3)


def test_a_member_without_seeds_or_in_another_cluster_has_nothing_to_look_for():
    for searcher, moves in ((Searcher(inside=0), False), (Searcher(), True)):
        if moves:
            searcher.search.close()
        searcher.context.lease.used = True
        searcher.search.schedule(0.1)
        assert searcher.context.absence.may_grant(0.1)


@pytest.mark.parametrize(
    ("options", "interval"),
    [
        ({}, 5.0),
        ({"seed_probe_interval": 0.5, "leases": True}, 0.5),
        ({"size": 100, "place": SCOUTS, "missing": 1, "leases": True}, 25.0),
    ],
)
def test_all_other_searches_are_slow(options, interval):
    assert_gaps(Searcher(**options).run(200 * interval).lookups, interval / 2, 1.5 * interval)


def test_without_seeds_or_after_its_end_it_never_wakes():
    assert Searcher(inside=0, leases=True).search.due == inf
    searcher = Searcher()
    searcher.search.close()
    assert searcher.search.due == inf


@pytest.mark.parametrize("earlier_seeds", [0, 1])
def test_lookups_go_on_after_an_empty_answer(earlier_seeds):
    """A restored voter has no earlier answer."""
    searcher = Searcher(inside=earlier_seeds, leases=True)
    searcher.context.set_seeds([])
    searcher.search.schedule(0.0)
    assert_gaps(searcher.run(300.0).lookups, 0.9, 1.8)


def test_without_a_quorum_the_seeds_in_the_view_are_probed_as_well():
    searcher = Searcher(inside=3)
    searcher.context.quorum_lost = True
    assert set(searcher.run(10.0).probed()) == set(searcher.context.seeds[1:])


@pytest.mark.parametrize("missing", [PROBED_AT_ONCE, 10])
def test_of_many_missing_seeds_each_round_probes_the_first_and_a_few(missing):
    probed = Searcher(missing=missing).run(20.0).probed()
    assert set(probed[::PROBED_AT_ONCE]) == {OUTSIDE[0]}
    assert probed.count(OUTSIDE[0]) == len(probed) / PROBED_AT_ONCE
    assert set(probed) == set(OUTSIDE[:missing])


def test_a_new_address_of_a_seed_is_probed_at_once():
    searcher = Searcher(missing=1, seed_probe_interval=50.0)
    before, searcher.context.seeds = searcher.context.seeds, tuple(OUTSIDE[:2])
    searcher.search.close()
    searcher.search.on_lookup(before, 0.0)
    searcher.collect(0.0)
    assert searcher.probed() == [OUTSIDE[1]]
    assert searcher.search.due <= 0.6


def test_a_few_members_of_rivals_are_probed_for_a_while():
    searcher = Searcher(inside=0)
    for contact in OUTSIDE:
        searcher.search.watch(contact, 3.0, 0.0)
    searcher.search.watch(OUTSIDE[0], 6.0, 0.0)
    searcher.run(60.0)
    assert set(searcher.probed()) == set(OUTSIDE[:PROBED_AT_ONCE])
    assert {to for at, to, _ in searcher.probes if at >= 3.0} == {OUTSIDE[0]}
    assert 5.4 <= searcher.probes[-1][0] < 6.0
    assert not searcher.lookups


@pytest.mark.parametrize("missing", [0, 1])
def test_stragglers_are_probed_slowly_and_anonymously_for_a_day(missing):
    searcher = Searcher(inside=0, missing=missing)
    for stragglers in ([searcher.context.me, OUTSIDE[5]], [OUTSIDE[6]]):
        searcher.search.add_stragglers(stragglers, 0.0)
    searcher.search.schedule(0.0)
    probes = [(at, to, probe) for at, to, probe in searcher.run(100.0).probes if to != OUTSIDE[0]]
    assert {(to, probe.cluster_id) for _, to, probe in probes} == {(OUTSIDE[5], None), (OUTSIDE[6], None)}
    assert 10 <= len(probes) <= 25
    assert probes[0][0] >= 2.5
    searcher.search.wake(STRAGGLER_TIME)
    assert not searcher.search.stragglers
