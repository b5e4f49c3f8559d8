"""A member's events other than views, shared by the protocol core and applications. All are frozen."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from rapid._base.values import public_value
from rapid.overlay.member import ClusterId, Endpoint


@public_value
@dataclass(frozen=True, slots=True)
class Evicted:
    """The cluster continued without this member.

    With ``rejoining`` the member joins again by itself, under a new node id, as soon as its links are
    healthy; a :class:`rapid.ViewGap` brings its first view then. A voter that has kept its seat returns under
    the same node id. :class:`RejoinDelayed` reports that this takes long, and :class:`RejoinFailed` that the
    member has given up. Without ``rejoining`` this is the last change.
    """

    cluster_id: str
    """The cluster's id, in hex."""
    version: int
    """The first version of the view without this member."""
    rejoining: bool = False
    """Whether the member joins again by itself."""
    reason: str = field(default="", compare=False, repr=False)
    """The likely cause and its remedy, as text: a busy interpreter, a suspension, the network, or a verdict
    of the observers. Two events that differ only in this are equal."""


@public_value
@dataclass(frozen=True, slots=True)
class RejoinDelayed:
    """This evicted member has not been readmitted yet, and keeps trying.

    Reported after ``settings.join_warning`` seconds, and then at intervals that double.
    """

    waited: float
    """Seconds since the eviction."""
    reason: str
    """The reason for the delay, as human-readable text."""
    evictions: int = field(default=0, compare=False, repr=False)
    """How often in a row the member was evicted, if flap damping keeps it out; otherwise 0."""
    remaining: float = field(default=0.0, compare=False, repr=False)
    """Seconds for which its links must then still work without interruption; otherwise 0."""


@public_value
@dataclass(frozen=True, slots=True)
class RejoinFailed:
    """This evicted member has given up joining again. It is closed, and this is the last change.

    Either ``settings.rejoin_timeout`` is over, or all members that were asked refused this one permanently.
    """

    reason: str
    """The reason for giving up, as human-readable text."""


@public_value
@dataclass(frozen=True, slots=True)
class QuorumLost:
    """This member cannot agree with a majority on the view, or on a change to it.

    A member that was restarted with its ``state`` also begins with this, until a majority has answered.

    The view stays as it is, though members of it may be gone: do not rely on it until the quorum is restored.
    :class:`QuorumRestored` always follows, unless the member ends before.
    """

    version: int
    """The version of the view that cannot be agreed on."""


@public_value
@dataclass(frozen=True, slots=True)
class QuorumRestored:
    """This member agrees with a majority again, after a :class:`QuorumLost`.

    Reported when a majority of the view answers again, though the view has not changed; and right after the
    next view, however that came: by agreement, after an eviction, in another cluster, or in a forced one.
    """

    version: int
    """The version of the current view."""


@public_value
@dataclass(frozen=True, slots=True)
class OtherClusterFound:
    """A member of another cluster answers at the address of a seed or of a member.

    Reported once for each cluster, and once more when this member moves there.
    """

    endpoint: Endpoint
    """The address that the other cluster's member answers at."""
    cluster_id: str
    """The other cluster, in hex."""
    size: int
    """The number of its members."""
    merging: bool
    """Whether this member moves there: the other cluster outranks this member's own, and has let it in.
    The next change is a :class:`rapid.ViewGap` with the first view there."""


@public_value
@dataclass(frozen=True, slots=True)
class VotersDropped:
    """This member continues in a new cluster, because its witness no longer lists voters of the old one.

    Only reported with :func:`rapid.discovery.witness`. The next change is a :class:`rapid.ViewGap` with the
    first view of the new cluster, which has neither the state of shards nor the records of schedules.
    """

    cluster_id: str
    """The old cluster, in hex."""
    voters: tuple[Endpoint, ...]
    """Its voters that are no longer listed."""


class Outranked(NamedTuple):
    """For the status: the cluster grants no lease because ``rival`` outranks it. With None, that is over.

    ``contact`` is a member of the rival. A ``recent`` cluster has never done exclusive work.
    """

    rival: ClusterId | None
    contact: Endpoint | None = None
    recent: bool = False

    def __str__(self) -> str:
        return (
            f"no exclusive work runs here, because cluster {self.rival} at {self.contact} outranks this one"
        )


class VotersMissing(NamedTuple):
    """For the status: the quorum is lost until ``needed`` of these silent voters answer."""

    voters: tuple[Endpoint, ...]
    needed: int

    def __str__(self) -> str:
        return f"the quorum needs {self.needed} of these voters: {', '.join(map(str, self.voters))}"


class NetworkQuality(NamedTuple):
    """For the status: the network has become ``degraded``, or is no longer."""

    degraded: bool
