"""What members learn of each other's health checks from probes."""

from random import Random

import pytest

from rapid import ClusterId, Endpoint, Member, NodeId
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import SICK, SKIPPED_KEY
from rapid.protocol.admission.reexamination import Reexamination
from rapid.protocol.context import Context
from rapid.protocol.observer_checks import ObserverChecks
from rapid.protocol.options import NodeOptions


def member(port, mark=None):
    return Member(Endpoint("10.0.0.1", port), NodeId.draw(Random(port)), {SKIPPED_KEY: mark} if mark else {})


@pytest.mark.parametrize(
    ("me", "own", "peer", "differs"),
    [
        (member(1), True, member(2), True),
        (member(1), False, member(2), True),
        (member(1), True, member(2, mark="confirmed"), False),
        (member(1, mark="confirmed"), False, member(2), False),
        (member(1), True, member(2, mark=SICK), True),
    ],
)
def test_an_observer_differs_unless_it_only_sends(me, own, peer, differs):
    mine, checks = (
        Configuration.of(ClusterId(bytes(16)), 1, [me, peer], 10),
        ObserverChecks(me.endpoint, own=own),
    )
    checks.on_probed(peer.endpoint, mine, checks=not own)
    assert (checks.list_differing(mine), checks.is_checked) == ((peer.endpoint,) * differs, not own)
    checks.on_probed(peer.endpoint, mine, checks=own)
    assert (checks.list_differing(mine), checks.is_checked) == ((), True)


def test_an_applicant_passes_until_a_check_fails_or_times_out():
    context, applicant, asked = Context(member(1).endpoint, Random(0), NodeOptions()), member(2), []
    context.request_health_check = lambda member, sequence: asked.append(member)
    examiner, timeout = Reexamination(context), context.settings.probe_timeout
    examiner.on_health_checked(applicant.endpoint, applicant.node_id, True)  # nobody has asked
    assert [examiner.examine(applicant, 0.0) for _ in range(2)] == [False, False]
    assert asked == [applicant]
    for passed in (True, False, True):
        examiner.on_health_checked(applicant.endpoint, applicant.node_id, passed)
        assert examiner.examine(applicant, 0.0) is passed
    assert examiner.examine(applicant, timeout / 2)
    assert not examiner.examine(applicant, timeout)
