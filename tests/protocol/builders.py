"""Builds nodes and contexts from keyword options."""

from collections.abc import Mapping
from random import Random
from typing import Any

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.context import Context
from rapid.protocol.node import Node
from rapid.protocol.options import NodeOptions
from rapid.settings import Settings
from tests.support.node_ids import id_of


def new_node(me: Endpoint, settings: Settings, rng: Random, *, expected: int = 1, **options: Any) -> Node:
    apply = options.pop("apply", None)
    return Node(me, rng, NodeOptions(settings=settings, bootstrap_expect=expected, **options), apply=apply)


def new_context(
    me: Endpoint, settings: Settings, rng: Random, metadata: Mapping[str, str], name: str = "", **options: Any
) -> Context:
    options.setdefault("cluster_name", name)
    return Context(me, rng, NodeOptions(settings=settings, metadata=metadata, **options))


def configuration(size: int, cluster_id: bytes = b"m") -> Configuration:
    members = [Member(Endpoint("10.0.0.1", 7000 + number), id_of(number)) for number in range(size)]
    return Configuration.of(ClusterId(cluster_id * 16), 1, members, 10)
