"""A large cluster agrees with a few messages per member, and floods its gossip when the tree fails."""

from collections import Counter
from dataclasses import replace
from math import inf
from random import Random

import pytest

from rapid.consensus.statements import FAST, Prepare, Rank, Vote
from rapid.detection.alert import Alert, Status
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.protocol.epoch.convergecast import STALL
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.epoch.tree import find_parent, find_root
from rapid.protocol.messages import Decided, GossipBatch
from rapid.protocol.outputs import Send
from rapid.settings import Settings
from rapid.simulation.scenarios import sample_running
from tests.detection.monitor_harness import queue_up
from tests.protocol.builders import configuration, new_context
from tests.simulation.scenarios import stable_cluster, version
from tests.support.markers import SLOW

VIEW = Configuration.of(
    ClusterId(bytes(16)),
    1,
    [Member(Endpoint("m", port), NodeId.draw(Random(port))) for port in range(100)],
    10,
)
ROOT = VIEW.voters[0]
DEPUTY = VIEW.observers(ROOT)[0]
ALL_RINGS = (1 << 10) - 1


def parent_of(view, endpoint):
    return find_parent(view, view.voters[0], view.subjects(endpoint))


@pytest.mark.parametrize("size", [22, 100, pytest.param(1000, marks=SLOW)])
def test_the_parents_form_a_shallow_tree_with_few_children_each(size):
    view = configuration(size)
    parents = {endpoint: parent_of(view, endpoint) for endpoint in view.voters[1:]}
    assert max(Counter(parents.values()).values()) <= view.k
    for endpoint in parents:
        assert parents[endpoint] in view.subjects(endpoint)
        above = endpoint
        for _ in range(5):
            above = parents.get(above, above)
        assert above == view.voters[0]


def test_a_reported_root_is_replaced_by_the_next_voter():
    first, second, third, *_ = VIEW.voters
    assert [find_root(VIEW, gone) for gone in ([], [second], [first], [first, second])] == [
        first,
        first,
        second,
        third,
    ]
    assert find_root(VIEW, VIEW.voters) == first
    assert find_parent(VIEW, ROOT, []) is None


# -- whole clusters


def messages_of_a_crash(size, failed):
    """Crash some members; return the world, and the messages about it by sender."""
    world, sent = stable_cluster(size, 1), Counter()
    before = version(world)
    world.watch(lambda sender, message: sent.update([sender] * isinstance(message, GossipBatch | Decided)))
    world.crash(failed(world))
    world.expect_agreement(0.8)
    assert version(world) == before + 1
    return world, sent


@pytest.mark.parametrize("size", [50, pytest.param(200, marks=SLOW)])
def test_a_crash_of_a_tenth_costs_each_member_a_dozen_messages(size):
    world, sent = messages_of_a_crash(size, lambda world: sample_running(world, size // 10))
    assert sent.total() < 12 * len(sent)
    assert max(sent.values()) < 25
    assert world.stats()["gossip_floods"] == 0


@pytest.mark.parametrize("observers", [0, pytest.param(4, marks=SLOW)])
def test_the_tree_goes_around_a_crashed_root_and_crashed_parents(observers):
    def failed(world):
        root = world.newest.voters[0]
        return list({root, *world.newest.observers(root)[:observers]})

    world, _ = messages_of_a_crash(50, failed)
    assert world.stats()["gossip_floods"] == 0


@pytest.mark.parametrize("seed", range(2))
def test_a_root_that_dies_with_all_its_observers_is_soon_removed(seed):
    world = stable_cluster(40, seed)
    world.run(3.0)
    root = world.newest.voters[0]
    world.crash(list({root, *world.newest.observers(root)}))
    assert world.expect_agreement(30.0) < 3.0


def test_a_member_leaves_although_the_root_is_silent():
    # the failure detector cannot come to the rescue
    world = stable_cluster(30, 1, Settings.lan(detector_window=100, detector_failures=100))
    root, *_, leaver = world.newest.voters
    world.isolate(root)
    world.leave([leaver])
    assert world.run_until(lambda: leaver not in world.newest, 2.5), "the leaver stays"
    assert world.stats()["gossip_floods"] > 0
    assert world.stats()["classic_rounds"] == 0


# -- one member


class Proband:
    """The epoch of one member of ``VIEW``."""

    def __init__(self, me=None, **settings):
        self.me = me or next(one for one in VIEW.voters[1:] if ROOT not in VIEW.subjects(one))
        self.context = new_context(self.me, Settings.lan(**settings), Random(1), {})
        self.epoch = Epoch(self.context, VIEW, 0.0)
        self.subjects = list(dict.fromkeys(VIEW.subjects(self.me)))
        self.parent = parent_of(VIEW, self.me)
        self.others = [one for one in VIEW.voters[1:] if one != self.me and one not in self.subjects]
        self.peer = self.others.pop()
        self.events = []

    def receive(self, now, *, sender=None, collected=True, **entries):
        batch = GossipBatch(
            sender or self.peer, VIEW.cluster_id, VIEW.version, **entries, collected=collected
        )
        self.epoch.receive(batch, now)

    def run(self, until):
        """Return the time, the receiver and the batch of each message until then."""
        sent = []
        while (now := self.epoch.due) <= until:
            self.epoch.wake(now)
            for output in self.context.outbox.drain():
                if isinstance(output, Send):
                    sent.append((round(now, 6), output.to, output.message))
                else:
                    self.events.append(output.event)
        return sent

    def floods_at(self, until):
        """Return when the member begins to flood, or None if it does not until then."""
        return next((at for at, _, batch in self.run(until) if not batch.collected), None)


def down(endpoint, rings=1):
    return Alert(None, VIEW.member(endpoint), Status.DOWN, rings)


def leaving(endpoint):
    return Alert(None, VIEW.member(endpoint), Status.LEAVING, ALL_RINGS)


def updating(endpoint):
    return Alert(None, replace(VIEW.member(endpoint), metadata={"ready": "yes"}), Status.UPDATED, ALL_RINGS)


def removal(endpoint):
    return Cut.of(removed=[Removal(endpoint, VIEW.member(endpoint).node_id, left=False)])


def test_alerts_travel_together_to_the_parent_and_only_once():
    member = Proband()
    first, second, third = map(down, member.others[:3])
    member.receive(1.0, alerts=(first,))
    member.receive(1.004, alerts=(second,))
    [(at, to, batch)] = member.run(1.1)
    assert (at, to, batch.alerts, batch.collected) == (1.005, member.parent, (first, second), True)
    member.receive(1.2, alerts=(first, third))
    assert [batch.alerts for _, _, batch in member.run(1.3)] == [(third,)]


def test_a_new_parent_gets_all_entries():
    member = Proband()
    alerts = down(member.others[0]), down(member.parent)
    member.receive(1.0, alerts=alerts[:1])
    member.run(1.1)
    member.receive(1.2, alerts=alerts[1:])
    [(_, to, batch)] = member.run(1.3)
    assert to in set(member.subjects) - {member.parent}
    assert batch.alerts == alerts


def test_a_proposal_spreads_with_its_own_alerts_and_the_rest_goes_to_the_parent():
    member = Proband()
    gone, earlier, later = member.others[:3]
    cut = removal(gone)
    member.receive(0.5, alerts=(down(gone), down(earlier)))
    member.run(0.6)
    member.receive(1.0, alerts=(down(later),))
    member.receive(1.0, sender=member.subjects[0], alerts=(down(gone, ALL_RINGS),), proposals=(cut,))
    *spread, (at, to, batch) = member.run(1.1)
    assert [(at, to) for at, to, _ in spread] == [(1.0, subject) for subject in member.subjects[1:3]]
    for _, _, passed in spread:
        assert (passed.alerts, passed.proposals, passed.votes) == ((down(gone, ALL_RINGS),), (cut,), ())
    assert (at, to, batch.alerts, batch.proposals) == (1.0, member.parent, (down(later),), ())
    assert batch.votes == (Vote(FAST, cut.digest, 1 << VIEW.voter_index(member.me)),)
    assert member.epoch.informed(cut) == set(member.subjects[:3])
    assert member.epoch.informed(removal(later)) == set()


def test_a_busy_member_waits_longer_before_it_floods():
    member = Proband(DEPUTY)
    member.context.delays.watch(60, (), ())
    member.context.delays.on_timer(0.9, 1.0)
    member.receive(1.0, alerts=(down(member.others[0]),))
    assert member.floods_at(8.0) == pytest.approx(7.467, abs=0.001)


def test_queues_that_were_measured_earlier_do_not_hold_up_each_hop():
    member = Proband()
    queue_up(member.context.delays, 1.0, -10.0)
    member.receive(3.0, alerts=(down(member.others[0]),))
    assert [(at, to) for at, to, _ in member.run(3.1)] == [(3.005, member.parent)]


@pytest.mark.parametrize(("queueing", "expired"), [(0.0, 1), (1.0, 0)])
def test_an_unstable_subject_gets_more_time_while_its_reports_may_be_queued(queueing, expired):
    root = Proband(ROOT)
    queue_up(root.context.delays, queueing, 0.0)
    root.receive(1.0, alerts=(down(root.others[0], 0b11111),))
    root.run(20.0)
    assert root.context.stats["unstable_subjects_expired"] == expired


def test_queues_that_build_up_during_the_wait_postpone_the_flood():
    member = Proband(DEPUTY)
    member.context.delays.watch(60, (), ())
    member.receive(1.0, alerts=(down(member.others[0]),))
    member.run(2.0)
    queue_up(member.context.delays, 1.0, 2.0)
    assert member.floods_at(28.1) == 28.0


@pytest.mark.parametrize(("proposed", "flooded"), [(None, 3.0), (2.5, 4.5)])
def test_all_entries_are_flooded_when_a_phase_takes_too_long(proposed, flooded):
    member = Proband(DEPUTY)
    assert (member.epoch.collecting, member.epoch.due) == (False, inf)
    member.receive(1.0, alerts=(down(member.others[0]),))
    member.run(2.0)
    member.receive(2.0, alerts=(down(member.others[1]),))
    if proposed:
        member.run(proposed)
        member.receive(proposed, proposals=(removal(member.others[0]),))
    assert member.epoch.collecting
    floods = [(at, to, len(batch.alerts)) for at, to, batch in member.run(5.0) if not batch.collected]
    assert floods == [(flooded, subject, 2) for subject in member.subjects[:5]]
    assert not member.epoch.collecting
    assert member.context.stats["gossip_floods"] == 1


@pytest.mark.parametrize(
    "entries",
    [
        {"collected": False},
        {"proposals": (removal(VIEW.voters[1]), removal(VIEW.voters[2]))},
        {"prepares": (Prepare(Rank(FAST.round + 1, 0)),)},
        {"votes": (Vote(Rank(FAST.round + 1, 0), removal(ROOT).digest, 1),)},
    ],
    ids=["flooded gossip", "a second proposal", "a classic round", "a classic vote"],
)
def test_anything_unusual_ends_the_collection_at_once(entries):
    member = Proband()
    member.receive(1.0, alerts=(down(member.others[0]),), sender=member.others[1])
    member.receive(1.0, **entries)
    assert {(at, batch.collected) for at, _, batch in member.run(1.1)} == {(1.0, False)}
    assert member.context.stats["gossip_floods"] == 1


def proposed_at(root, arrivals):
    """Pass the root alerts at these times, and return when it first sends a proposal."""
    sent = []
    for now, alert in arrivals:
        sent += root.run(now)
        root.receive(now, alerts=(alert,))
    return next(at for at, _, batch in sent + root.run(2.0) if batch.proposals)


def test_the_root_proposes_a_single_planned_change_after_a_short_wait():
    root = Proband(ROOT)
    assert proposed_at(root, [(1.0, updating(root.others[0]))]) == 1.0 + Settings.lan().join_idle_window


def test_the_root_waits_for_further_failures():
    root = Proband(ROOT)
    arrivals = [(1.0 + 0.05 * number, down(root.others[number], ALL_RINGS)) for number in range(2)]
    assert proposed_at(root, arrivals) == 1.15
    assert root.epoch.agreement.proposal.size == 2


def test_another_member_that_has_enough_reports_leaves_the_proposal_to_the_root_until_the_flood():
    member = Proband(DEPUTY)
    member.receive(1.0, alerts=(down(member.others[0], ALL_RINGS),))
    assert min(at for at, _, batch in member.run(3.1) if batch.proposals) == 3.0


@pytest.mark.parametrize(("has_stray_report", "proposed"), [(False, 1.1), (True, 1.5)])
def test_a_busy_root_waits_longer_only_for_a_failure_of_which_it_has_few_reports(has_stray_report, proposed):
    root = Proband(ROOT)
    root.context.delays.lag = lambda now: 0.05
    strays = [(1.0, down(root.others[1]))] * has_stray_report
    assert proposed_at(root, [*strays, (1.0, down(root.others[0], ALL_RINGS))]) == proposed


def test_a_stream_of_alerts_delays_the_root_for_one_batch_at_most():
    root = Proband(ROOT)
    arrivals = [(1.0 + 0.07 * number, down(root.others[number], ALL_RINGS)) for number in range(12)]
    assert proposed_at(root, arrivals) == 1.5


def test_the_first_coordinator_leaves_time_for_the_flood_before_a_classic_round():
    settings, root = Settings.lan(), Proband(ROOT)
    root.receive(1.0, alerts=(updating(root.others[0]),))
    sent = [(now, batch) for now, _, batch in root.run(10.0) if isinstance(batch, GossipBatch)]
    flooded = min(now for now, batch in sent if not batch.collected)
    prepared = min(now for now, batch in sent if batch.prepares)
    assert 0 <= prepared - flooded - settings.fast_round_timeout <= settings.coordinator_stagger


SHORT_LEASE = 2.0
"""The default lease can afford the usual wait for votes."""


def lease_and_propose(endpoint):
    member = Proband(endpoint)
    member.context.lease.duration = member.context.lease.until = SHORT_LEASE
    member.receive(1.0, proposals=(removal(member.others[0]),))
    return member


@pytest.mark.parametrize("endpoint", [ROOT, DEPUTY], ids=["root", "its observer"])
def test_while_leases_wait_for_the_decision_stalled_votes_are_flooded_soon(endpoint):
    member = lease_and_propose(endpoint)
    flooded = next(at for at, _, batch in member.run(2.0) if not batch.collected)
    assert flooded == pytest.approx(1.0 + STALL * SHORT_LEASE)
    assert member.context.stats["flood_causes:lease"] == 1


def test_while_leases_wait_a_root_that_gets_votes_keeps_its_observers_from_flooding():
    root, deputy = lease_and_propose(ROOT), lease_and_propose(DEPUTY)
    for step in range(1, 9):
        now = 1.0 + step / 10
        for at, to, batch in root.run(now):
            if to == DEPUTY:
                deputy.run(at)
                deputy.epoch.receive(batch, at)
        root.receive(now, votes=(Vote(FAST, removal(root.others[0]).digest, 1 << step),))
    deputy.run(now)
    assert root.epoch.collecting
    assert deputy.epoch.collecting


@pytest.mark.parametrize("leases", [False, True])
def test_the_root_tells_its_observers_of_a_decision_that_they_would_not_wait_for(leases):
    root = Proband(ROOT)
    if leases:
        root.context.lease.duration = root.context.lease.until = SHORT_LEASE
    root.receive(1.0, proposals=(cut := removal(root.others[0]),))
    root.run(1.01)
    assert ({*VIEW.observers(ROOT)} <= {*root.epoch.list_audience(cut)}) is leases
