"""The attributes of ``Context`` that this folder uses. ``Context`` holds its classes, and imports them."""

from collections import Counter
from random import Random
from typing import Protocol

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, NodeId
from rapid.protocol.clearance.embargo import Embargo
from rapid.protocol.gossip import Gossip
from rapid.protocol.lineage import Lineage
from rapid.protocol.options import NodeOptions
from rapid.protocol.outbox import Outbox
from rapid.protocol.own_writes import OwnWrites
from rapid.settings import Settings


class NodeContext(Protocol):
    """The shared state of a node. :class:`rapid.protocol.context.Context` describes each attribute."""

    me: Endpoint
    options: NodeOptions
    settings: Settings
    rng: Random
    outbox: Outbox
    stats: Counter[str]
    configuration: Configuration | None
    gossip: Gossip | None
    quorum_lost: bool
    seeds: tuple[Endpoint, ...]
    lineage: Lineage
    embargo: Embargo
    writes: OwnWrites

    @property
    def node_id(self) -> NodeId: ...
    @property
    def founder(self) -> Endpoint | None: ...
    @property
    def remembers_cluster(self) -> bool: ...
    def probe_address(self, endpoint: Endpoint, sequence: int = 0) -> None: ...
    def probe_without_position(self, endpoint: Endpoint, sequence: int = 0) -> None: ...
