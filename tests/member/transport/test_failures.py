"""The error texts of gRPC become reasons, and only their causes decide what follows."""

import pytest

from rapid._member.transport.failures import read_connection_failure
from rapid._member.transport.reachability import Outages
from rapid.overlay.member import Endpoint
from rapid.protocol.reasons import Cause, Reason

PEER = Endpoint("tls-1.example", 7400)


@pytest.mark.parametrize(
    ("details", "reason"),
    [
        ("ipv4:10.0.0.1:7400: Connection refused", Reason("connection refused", Cause.CONNECTION_REFUSED)),
        (f"failed to connect to {PEER}: Timed out", Reason("timed out")),
        ("it was stopped in good order", Reason("it was stopped in good order", Cause.STOPPED)),
        ("", Reason("closed by the peer")),
    ],
)
def test_the_details_of_a_status_become_a_reason(details, reason):
    assert read_connection_failure(details) == reason


@pytest.mark.parametrize("cause", [Cause.STOPPED, None])
def test_a_planned_stop_is_recognised_by_its_cause_and_not_by_its_text(cause):
    outages = Outages(lambda: 0.0)
    outages.failed(PEER, Reason("reworded" if cause else "it was stopped in good order", cause))
    assert outages.current()[PEER].refused is outages.take_stop(PEER) is (cause is not None)
