"""A planned change opens only the connections of the new overlay, once all members have its view."""

import asyncio
from contextlib import contextmanager
from unittest.mock import patch

import pytest

from rapid._member.transport.outbound_stream import OutboundStream
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Member
from rapid.testing import virtual
from tests.support.markers import SLOW
from tests.support.node_ids import id_of

IDLE = 3.0


@contextmanager
def record_streams(members):
    """Yield a list of the streams that begin to open: source, target, and the members' lowest version."""
    opened, create = [], OutboundStream.__init__

    def record(stream, transport, endpoint, **options):
        opened.append((transport.me, endpoint, min(member.view.version for member in members)))
        create(stream, transport, endpoint, **options)

    with patch.object(OutboundStream, "__init__", record):
        yield opened


def find_overlay(view):
    members = [Member(member.endpoint, id_of(number)) for number, member in enumerate(view.members)]
    rings = Configuration.of(ClusterId(bytes(16)), 1, members, 10)
    return {(member, subject) for member in rings.endpoints for subject in rings.subjects(member)}


@pytest.mark.parametrize("size", [16, pytest.param(40, marks=SLOW)])
@virtual
async def test_an_update_opens_no_connection_and_a_leave_only_the_new_edges(network, size):
    with patch("rapid._member.transport.transport.IDLE_TIMEOUT", IDLE):
        *staying, leaver = await network.start(size)
        await asyncio.sleep(25 + IDLE)  # until the former subjects are no longer probed
        with record_streams(staying) as opened:
            await staying[3].update(set={"ready": "yes"})
            await asyncio.sleep(1.5)
            assert not opened
            before = find_overlay(staying[0].view)
            await network.stop(leaver)
            await asyncio.sleep(1.5)
    view = staying[0].view
    accepted = [(source, target, version) for source, target, version in opened if target in view]
    assert {(source, target) for source, target, _ in accepted} == find_overlay(view) - before
    assert {version for _, _, version in accepted} == {view.version}
