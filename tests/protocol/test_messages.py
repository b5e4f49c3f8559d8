"""The header of a message has all that decides whether it is accepted."""

import pytest

from rapid.overlay.member import ClusterId
from rapid.protocol.messages import (
    ConfigurationRequest,
    GossipBatch,
    Header,
    JoinerUnreachable,
    JoinRequest,
    Message,
    NewClusterForced,
    Restarted,
    Snapshot,
    header_of,
)
from tests.protocol.harness import at
from tests.protocol.process import state_of
from tests.protocol.situations import FORMER, HERE, OTHER

THEIRS = state_of(3).configuration


@pytest.mark.parametrize(
    ("message", "fields"),
    [
        (Snapshot(at(1), THEIRS), (HERE, 7, 10)),
        (NewClusterForced(at(1), FORMER, 5, THEIRS), (FORMER, 5, 10)),
        (ConfigurationRequest(at(1), HERE, 5, OTHER), (HERE, 5, None)),
        (ConfigurationRequest(at(1), HERE, None, OTHER), (HERE, 0, None)),
        (JoinRequest(at(1), OTHER, 1, 8, 7, 3, HERE), (HERE, 0, 8)),
        (JoinerUnreachable(at(1), at(2), OTHER), (None, 0, None)),
        (Restarted(at(1), OTHER), (None, 0, None)),
        (GossipBatch(at(1), HERE, 5), (HERE, 5, None)),
    ],
)
def test_a_header_names_the_cluster_the_version_and_the_rings(
    message: Message, fields: tuple[ClusterId | None, int, int | None]
) -> None:
    assert header_of(message) == Header(type(message), at(1), *fields)
