"""Tells a mounted application of each member that a lifespan starts. ASGI tells it only with a request."""

from collections.abc import Callable
from weakref import WeakSet

from rapid._member.runtime.services import services_of
from rapid.cluster import Cluster

_members: WeakSet[Cluster] = WeakSet()
_followers: set[Callable[[Cluster], object]] = set()


def announce_member(cluster: Cluster) -> None:
    """Pass a member that a lifespan has started to all followers, also to later ones."""
    _members.add(cluster)
    for follow in tuple(_followers):
        follow(cluster)


def follow_members(follow: Callable[[Cluster], object]) -> None:
    """Call a function with each member of this process's lifespans. It may get a member more than once."""
    _followers.add(follow)
    for cluster in tuple(_members):
        if services_of(cluster).is_mine:
            follow(cluster)
