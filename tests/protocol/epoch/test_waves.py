"""Requests that come together share a view, with any number of voters, and however slow some of them are."""

from dataclasses import replace

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.overlay.agreed_values import Value
from rapid.overlay.cut import Cut, Removal
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.epoch.requests import LONGEST_WAIT
from rapid.protocol.lease.offers import OFFERS, Offer, encode_offers, has_offers
from rapid.protocol.messages import GossipBatch
from rapid.settings import Settings
from rapid.simulation import Link, Uniform, World
from tests.protocol.epoch.test_convergecast import ALL_RINGS, ROOT, VIEW, Proband, down
from tests.protocol.epoch.test_requests import READY, has_arrived, start

LAN = Settings.lan()
LEASE = Proband().context.lease.duration
WORK = {OFFERS: encode_offers([Offer("shards", "", LEASE)])}


def list_non_voters(world):
    return [one for one in world.newest.endpoints if not world.newest.votes(one)]


@pytest.mark.parametrize(("size", "voters"), [(12, 1), (12, 3), (30, 9), (30, 21), (30, 25)])
def test_slow_members_that_have_missed_a_view_share_the_next(size, voters):
    world = start(size, voters=voters)
    members, version = world.newest.endpoints, world.newest.version
    for number, member in enumerate(list_non_voters(world)[:4], 1):
        world.link(
            member, world.newest.voters, Link(latency=Uniform(0.11 * number, 0.11 * number)), both=True
        )
    world.update(members, metadata=READY)
    assert world.run_until(lambda: has_arrived(world, updated=members), 5.0)
    assert world.newest.version <= version + 3
    assert not world.stats()["classic_rounds"]


def test_a_non_voter_tells_only_the_first_voter():
    world, reached = start(12, voters=5), []
    member = list_non_voters(world)[0]
    world.watch(lambda sender, one: sender == member and isinstance(one, GossipBatch) and reached.append(one))
    world.update(member, metadata=READY)
    assert world.run_until(lambda: world.newest.member(member).metadata, 0.1)
    assert len(reached) == 1


def test_a_non_voter_gets_past_the_first_voter_even_if_views_follow_each_other_quickly():
    world = start(40, voters=5)
    first = world.newest.voters[0]
    member, busy, *_ = (one for one in list_non_voters(world) if first not in world.newest.subjects(one))
    world.black_hole(member, first, both=False)
    world.update(member, metadata=READY)
    for number in range(12):
        world.update(busy, metadata={"number": str(number)})
        world.run(0.8)
    assert world.newest.member(member).metadata == READY


def start_together(size, voters):
    """Return a world whose members have just joined in one view."""
    world = World(1, trace_limit=0)
    for number in range(size):
        world.add(f"m{number}:7400", votes=number < voters)
    world.start()
    assert world.run_until(lambda: world.agreed() and world.newest.size == size, 10.0)
    return world


def count_first_offers(world, members, pause):
    """Let members offer work one after the other, and return how many the first view with offers has."""
    for number, member in enumerate(members):
        world.after(number * pause, lambda member=member: world.update(member, metadata=WORK))
    assert world.run_until(lambda: any(map(has_offers, world.newest.members)), 20.0)
    return sum(map(has_offers, world.newest.members))


@pytest.mark.parametrize("voters", [5, 24])
@pytest.mark.parametrize("clients", [0, 2])
def test_the_first_offers_after_a_joint_start_share_a_view(voters, clients):
    world = start_together(24, voters)
    assert count_first_offers(world, world.newest.endpoints[clients:], 0.25) == 24 - clients
    assert not world.stats()["gossip_floods"]


@pytest.mark.parametrize("has_changed", [False, True])
def test_an_offer_waits_for_no_other_long_after_the_start(has_changed):
    world = start_together(24, 24)
    world.run(LONGEST_WAIT * LEASE)
    if has_changed:
        world.update(world.newest.endpoints[-1], metadata=READY)
        world.run(1.0)
    assert count_first_offers(world, world.newest.endpoints, 0.25) == 1


def test_other_updates_after_a_joint_start_wait_for_nobody():
    world = start_together(24, 24)
    world.update(member := world.newest.endpoints[0], metadata=READY)
    assert world.run_until(lambda: world.newest.member(member).metadata, 0.5)


# -- the first voter


def update(endpoint, metadata=READY):
    return Alert(endpoint, replace(VIEW.member(endpoint), metadata=metadata), Status.UPDATED, ALL_RINGS)


def proposes_at(member, began):
    """Return when the voter proposes a cut, if nothing more arrives."""
    now = began
    while member.epoch.agreement.proposal is None:
        member.run(now := member.epoch.due)
        assert now < began + 60
    return now


def wait_for_two(root):
    root.receive(100.0, alerts=tuple(map(update, root.others[:2])))
    return proposes_at(root, 100.0) - 100.0


def test_the_first_voter_waits_for_a_window_after_the_last_request():
    assert wait_for_two(Proband(ROOT)) == pytest.approx(LAN.batch_idle_window)


def test_writes_that_arrive_by_different_routes_share_a_proposal():
    root = Proband(ROOT)
    for number in range(5):
        root.receive(now := 100.0 + 0.06 * number, writes=(Value(f"job {number}", 1, b"tick"),))
        root.run(now + 0.05)
    proposes_at(root, now)
    assert len(root.epoch.agreement.proposal.writes) == 5


def test_a_proposal_of_requests_travels_without_their_alerts():
    root = Proband(ROOT)
    root.receive(100.0, alerts=tuple(map(update, root.others)))
    proposals = [batch for _, _, batch in root.run(100.5) if batch.proposals]
    assert proposals
    assert not any(batch.alerts for batch in proposals)


def test_a_member_soon_sends_its_own_request_on_a_detour_since_nobody_else_reports_it():
    member = Proband()
    member.epoch.request(update(member.me).subject, Status.UPDATED, 100.0, is_repeated=False)
    assert len({to for _, to, _ in member.run(100.2 + LAN.batch_max_delay)}) == 2


def test_the_callback_for_alerts_hears_of_requests_that_only_a_proposal_has_brought():
    member, told = Proband(), []
    member.epoch = Epoch(member.context, VIEW, 0.0, lambda view, alert: told.append(alert))
    leaver, updated = VIEW.member(member.others[0]), update(member.others[1])
    cut = Cut.of([Removal(leaver.endpoint, leaver.node_id, left=True)], updated=[updated.subject])
    for now in 1.0, 1.01:
        member.receive(now, proposals=(cut,))
    assert told == [Alert(leaver.endpoint, leaver, Status.LEAVING, ALL_RINGS), updated]


FEW = VIEW.apply(Cut.of(updated=[replace(one, votes=False) for one in VIEW.members[30:]]))


def member_of_few(me):
    member = Proband(me)
    member.epoch = Epoch(member.context, FEW, 0.0)
    return member


@pytest.mark.parametrize(("is_repeated", "count"), [(False, 1), (True, 2)])
def test_a_non_voter_sends_its_request_to_the_first_voter_and_then_also_to_another(is_repeated, count):
    member = member_of_few(VIEW.endpoints[-1])
    alert = update(member.me)
    member.epoch.request(alert.subject, Status.UPDATED, 1.0, is_repeated=is_repeated)
    sent = member.context.outbox.drain()
    assert [one.message.alerts for one in sent] == [(alert,)] * count
    assert (sent[0].to, sent[0].message.cluster_id, sent[0].message.version) == (ROOT, FEW.cluster_id, 2)


@pytest.mark.parametrize(("index", "rings", "asks"), [(0, 1, True), (1, 1, False), (0, ALL_RINGS, False)])
def test_the_first_of_few_voters_asks_observers_for_missing_reports(index, rings, asks):
    member = member_of_few(FEW.voters[index])
    alert = down(VIEW.endpoints[-1], rings)._replace(reason=AlertReason.REFUSED)
    member.epoch.receive(GossipBatch(FEW.voters[5], FEW.cluster_id, FEW.version, (alert,)), 1.0)
    member.run(1.0 + LAN.batch_max_delay)
    assert bool(member.context.stats["reports_requested"]) is asks
