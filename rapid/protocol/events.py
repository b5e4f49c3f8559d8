"""A member's events other than views, shared by the protocol core and applications. All are frozen."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from rapid._base.values import public_value
from rapid.overlay.member import ClusterId, Endpoint


@public_value
@dataclass(frozen=True, slots=True)
class Evicted:
    """The cluster removed this member while it was still running.

    If ``rejoining`` is True, the member rejoins automatically once its links are healthy, and its next view
    arrives as a :class:`rapid.ViewGap`. It gets a new node id, unless it is a voter that still counts towards
    the quorum. :class:`RejoinDelayed` reports a slow rejoin, and :class:`RejoinFailed` reports that the
    member has given up. If ``rejoining`` is False, this is the last event.
    """

    cluster_id: str
    """The cluster's id, in hex."""
    version: int
    """The first version of the view without this member."""
    rejoining: bool = False
    """Whether the member rejoins automatically."""
    reason: str = field(default="", compare=False, repr=False)
    """The likely cause and its remedy, as text: a busy interpreter, a paused process, the network, or failure
    reports from other members. Ignored when events are compared."""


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
    """The number of consecutive evictions, if flap damping is delaying the rejoin; otherwise 0."""
    remaining: float = field(default=0.0, compare=False, repr=False)
    """Seconds for which the member's links must keep working before flap damping ends; 0 without damping."""


@public_value
@dataclass(frozen=True, slots=True)
class RejoinFailed:
    """This evicted member has given up rejoining. It is closed, and this is the last event.

    Either ``settings.rejoin_timeout`` expired, or every member that it contacted refused it permanently.
    """

    reason: str
    """The reason for giving up, as human-readable text."""


@public_value
@dataclass(frozen=True, slots=True)
class QuorumLost:
    """This member cannot agree with a majority on the view, or on a change to it.

    A member that restarts from a ``state`` file also reports this event, until a majority has answered.

    The view stops changing and may list failed members, so do not rely on it until the quorum is restored.
    :class:`QuorumRestored` always follows, unless the member is closed first.
    """

    version: int
    """The version of the view that cannot be agreed on."""


@public_value
@dataclass(frozen=True, slots=True)
class QuorumRestored:
    """This member agrees with a majority again, after a :class:`QuorumLost`.

    Reported when a majority of the unchanged view answers again, or right after the next view. That view may
    come from normal agreement, a rejoin, a move to another cluster, or a forced new cluster.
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
    """The address of the other cluster's member."""
    cluster_id: str
    """The other cluster's id, in hex."""
    size: int
    """The number of its members."""
    merging: bool
    """Whether this member is moving to the other cluster, which ranks higher and has admitted it. If so, the
    next event is a :class:`rapid.ViewGap` with the first view of that cluster."""


@public_value
@dataclass(frozen=True, slots=True)
class VotersDropped:
    """This member moved to a new cluster, because service discovery no longer lists some of the old voters.

    Only reported with :func:`rapid.discovery.witness`. The next change is a :class:`rapid.ViewGap` with the
    first view of the new cluster, which starts without the state of shards. A surviving member that runs a
    schedule brings its record along.
    """

    cluster_id: str
    """The old cluster's id, in hex."""
    voters: tuple[Endpoint, ...]
    """The old cluster's voters that are no longer listed."""


class Outranked(NamedTuple):
    """A status event: this cluster grants no lease because the cluster ``rival`` outranks it.

    A ``rival`` of None means that the cluster is no longer outranked.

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
    """A status event: the network has become ``degraded``, or has recovered."""

    degraded: bool
