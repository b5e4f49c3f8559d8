"""The requests and reports that make one voter hold back its proposal."""

from dataclasses import replace

import pytest

from rapid.detection.alert import Alert, AlertReason, Status
from rapid.protocol.messages import GossipBatch, Snapshot
from tests.protocol.clusters.test_seats import cluster, voter
from tests.protocol.harness import at, view
from tests.protocol.process import LAN
from tests.protocol.situations import HERE, member, observed

ALL_RINGS = 2**LAN.k - 1
WORKER = voter(7, votes=False)


@pytest.mark.parametrize(
    ("subject", "status", "asks_again"),
    [
        (voter(6), Status.LEAVING, True),
        (replace(voter(6), votes=False), Status.UPDATED, True),
        (replace(voter(6), metadata={"zone": "b"}), Status.UPDATED, False),
        (WORKER, Status.LEAVING, False),
    ],
    ids=["a voter leaves", "a voter stops voting", "new metadata", "a non-voter leaves"],
)
def test_only_the_departure_of_another_voter_voids_the_answers_so_far(subject, status, asks_again):
    process = observed()
    process.hears(Snapshot(at(1), cluster(process.node.member, *map(voter, range(1, 7)), WORKER)), 0.0)
    process.node.epoch.requests.choose = lambda own, *_: own  # it need not wait for its turn
    first, second = Alert(None, voter(1), Status.LEAVING, ALL_RINGS), Alert(None, subject, status, ALL_RINGS)

    def proposes_after(*reports):
        for sender, alert in reports:
            process.hears(GossipBatch(at(sender), HERE, 7, (alert,)), 0.1)
            process.run(0.1)
        return process.node.epoch.agreement.proposal is not None

    assert not proposes_after((2, first), (3, first))
    assert proposes_after((4, second)) is not asks_again
    assert proposes_after((2, second))


@pytest.mark.parametrize(("reported", "proposes"), [(14, True), (15, False)])
def test_no_removal_is_proposed_at_once_if_half_of_the_voters_are_reported(reported, proposes):
    process = member(size=30)
    process.run_answered(10.0)
    mine, silent = view(process.node), [at(number) for number in range(30 - reported, 30)]
    rings = dict.fromkeys(silent, ALL_RINGS)
    for one in silent[10:]:  # a single report of a staying observer
        rings[one] = 1 << next(ring for ring, by in enumerate(mine.observers(one)) if by not in silent)
    alerts = [
        Alert(None, mine.member(one), Status.DOWN, rings[one], reason=AlertReason.SILENT) for one in silent
    ]
    for sender in range(1, 17):
        process.hears(GossipBatch(at(sender), HERE, 7, tuple(alerts)), 10.0)
    process.run(10.2)
    assert (process.node.epoch.agreement.proposal is not None) is proposes
