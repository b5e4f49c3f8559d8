"""The events that explain a member's status name what an operator must look for."""

from random import Random

from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.events import Outranked, VotersMissing


def test_an_outranked_cluster_names_its_rival():
    rival = ClusterId(Random(1).randbytes(16))
    assert f"cluster {rival} at a:1" in str(Outranked(rival, Endpoint("a", 1)))


def test_a_lost_quorum_names_the_voters():
    missing = VotersMissing((Endpoint("a", 1), Endpoint("b", 2)), 1)
    assert str(missing) == "the quorum needs at least 1 of these voters: a:1, b:2"
