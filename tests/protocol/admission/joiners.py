"""Joiners and their requests, for the tests of a crowd's parts."""

from random import Random

from rapid.overlay.member import Endpoint, Member, NodeId
from rapid.protocol.messages import PROTOCOL_VERSION, JoinRequest


def joiner(number, life=0, **metadata):
    """Return the process of this ``life`` at the address with this number."""
    return Member(Endpoint("j", number), NodeId.draw(Random(f"{number} {life}")), metadata)


def request(number, life=0):
    member = joiner(number, life)
    return JoinRequest(member.endpoint, member.node_id, PROTOCOL_VERSION, 10, 9, 3)


def numbers(entries):
    return [entry.member.endpoint.port for entry in entries]
