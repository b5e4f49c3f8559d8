"""A sponsor probes a few joiners itself, and accepts the reports of those about others."""

from math import inf
from random import Random

import pytest

from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.admission.cohort import FANOUT, SponsorTrees
from rapid.protocol.admission.sponsor import Sponsor
from rapid.protocol.messages import JOINERS_LIMIT, JoinCause, Joiners, JoinReply, JoinStatus, Probe
from rapid.protocol.outputs import HealthCheckRequest, Reply, Send
from rapid.settings import Settings
from tests.protocol.builders import new_context

from .joiners import joiner, numbers

ME, CLUSTER = Endpoint("seed", 1), ClusterId(bytes(16))


class Seed:
    def __init__(self, enlisted=0, **options):
        self.context = new_context(ME, Settings.lan(), Random(1), {}, **options)
        self.stats, self.drain = self.context.stats, self.context.outbox.drain
        self.sponsor = Sponsor(self.context, CLUSTER, 7)
        for number in range(enlisted):
            assert self.sponsor.enlist(joiner(number), f"to {number}", 1.0)

    def probed(self, now=1.1):
        self.sponsor.wake(now)
        return [one.to.port for one in self.drain() if isinstance(one, Send) and type(one.message) is Probe]

    def answer(self, number, now=1.1):
        self.sponsor.on_answered(joiner(number).endpoint, joiner(number).node_id, now)

    def report(self, sponsor, reached, *, checked=False):
        entry = self.sponsor.cohort.find(joiner(sponsor))
        self.sponsor.on_report(reached, checked, entry, 1.1)

    def run(self):
        while self.sponsor.due < inf:
            self.sponsor.wake(self.sponsor.due)


def test_only_the_root_is_probed_and_its_report_verifies_the_others():
    seed, entries = Seed(FANOUT + 1), tuple(map(joiner, range(FANOUT)))
    assert seed.drain() == [Reply(f"to {FANOUT}", Joiners(ME, CLUSTER, 7, entries, False, False))]
    assert (seed.stats["joiners_delegated"], seed.sponsor.due) == (FANOUT, 1.02)
    seed.sponsor.wake(1.05)
    assert seed.probed() == [FANOUT]
    seed.report(FANOUT, entries)
    assert (seed.sponsor.verified, seed.sponsor.expects_more) == ([], True)
    seed.answer(FANOUT)
    seed.report(FANOUT, entries)
    assert seed.sponsor.verified == [joiner(FANOUT), *entries]


def test_the_root_of_a_complete_tree_is_probed_at_once():
    seed = Seed(585)
    assert seed.probed(1.0) == [584]
    assert seed.stats["joiners_delegated"] == 584


def test_a_repeated_request_only_renews_the_connection():
    seed = Seed(1)
    assert not seed.sponsor.enlist(joiner(0), "again", 1.01)
    assert (seed.sponsor.cohort.find(joiner(0)).token, seed.sponsor.due) == ("again", 1.02)


def test_a_report_may_bring_new_joiners_but_not_other_processes_or_its_sender():
    seed = Seed(2)
    seed.sponsor.wake(1.05)
    seed.report(0, [joiner(0), joiner(1, life=1), joiner(5)])
    assert seed.sponsor.verified == []
    seed.answer(0)
    assert seed.sponsor.verified == [joiner(0), joiner(5)]


@pytest.mark.parametrize("checked", [False, True])
def test_a_seed_with_a_health_check_repeats_what_a_sponsor_has_not_checked(checked):
    seed = Seed(checks=True)
    seed.sponsor.adopt([joiner(0), joiner(0)], 1.0)
    assert seed.probed() == [0]
    seed.answer(0)
    assert (seed.drain(), seed.sponsor.verified) == ([HealthCheckRequest(joiner(0), 0)], [])
    seed.sponsor.on_health_checked(joiner(0).endpoint, joiner(0).node_id, True, 1.1)
    seed.report(0, [joiner(1)], checked=checked)
    assert seed.probed() == ([] if checked else [1])
    assert seed.sponsor.verified == [joiner(0), joiner(1)][: 1 + checked]
    assert seed.sponsor.messages([joiner(0)], verified=True) == [
        Joiners(ME, CLUSTER, 7, (joiner(0),), True, True)
    ]


def test_the_wards_of_a_silent_sponsor_are_taken_over_until_it_reports():
    seed = Seed(FANOUT + 1)
    seed.sponsor.wake(1.05)
    seed.answer(FANOUT)
    seed.drain()
    assert numbers(seed.sponsor.repair(1.1)) == seed.probed() == list(range(FANOUT))
    assert (seed.sponsor.repair(1.1), seed.stats["wards_taken_over"]) == ([], FANOUT)
    seed.report(FANOUT, list(map(joiner, range(FANOUT))))
    seed.run()
    assert (seed.drain(), len(seed.sponsor.verified)) == ([], FANOUT + 1)


def test_unreachable_joiners_are_dropped_and_told_why_if_they_asked():
    seed = Seed(1)
    seed.sponsor.adopt([joiner(1)], 1.0)
    seed.sponsor.wake(1.05)
    seed.sponsor.on_refused(joiner(0).endpoint)
    seed.run()
    why = "its host refused the connection"
    reply = JoinReply(ME, JoinStatus.UNREACHABLE, CLUSTER, 7, (ME,), why, seed.context.node_id)
    reply.cause = JoinCause.PROBE_REFUSED
    assert [one for one in seed.drain() if type(one.message) is not Probe] == [Reply("to 0", reply)]
    assert (list(seed.sponsor.cohort), seed.stats["joiners_unreachable"]) == ([], 2)


def test_a_joiner_that_gives_up_is_no_longer_probed_or_verified():
    seed = Seed(1)
    seed.sponsor.wake(1.05)
    seed.drain()
    seed.sponsor.forget(seed.sponsor.cohort.find(joiner(0)), 1.1)
    seed.answer(0)
    seed.run()
    assert (seed.drain(), seed.sponsor.verified) == ([], [])


def test_joiners_beyond_the_memory_budget_are_counted():
    seed = Seed()
    seed.sponsor.cohort = SponsorTrees(room=0)
    assert not seed.sponsor.enlist(joiner(0), None, 1.0)
    seed.sponsor.adopt([joiner(1)], 1.0)
    assert (seed.drain(), seed.stats["dropped:joiner"]) == ([], 2)


@pytest.mark.parametrize(
    ("count", "size", "groups"), [(JOINERS_LIMIT + 1, 0, [JOINERS_LIMIT, 1]), (7, 15_000, [3, 3, 1])]
)
def test_each_message_fits_into_a_frame(count, size, groups):
    joiners = [joiner(number, **({"note": "x" * size} if size else {})) for number in range(count)]
    messages = Seed().sponsor.messages(joiners, verified=True)
    assert [len(message.members) for message in messages] == groups
    assert [member for message in messages for member in message.members] == joiners


def test_a_sponsor_cannot_verify_itself():
    seed = Seed(FANOUT + 1)
    seed.report(FANOUT, [joiner(FANOUT)])
    assert seed.sponsor.verified == seed.sponsor.unannounced == []
    seed.sponsor.wake(1.05)
    assert seed.probed() == [FANOUT]
    seed.answer(FANOUT)
    assert seed.sponsor.verified == [joiner(FANOUT)]
