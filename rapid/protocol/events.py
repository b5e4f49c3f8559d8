"""A member's events other than views, shared by the protocol core and applications. All are frozen."""

from dataclasses import dataclass, field
from typing import NamedTuple, override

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

    Flap damping begins with the third eviction in a row, or with the fifth if the member stays for 50 s or
    more between evictions.

    The member is then on probation, and rejoins only after its links have worked without interruption for a
    period. The period is 1.5 times the last period or the last stay, whichever is longer, within the limits
    of 30 s and ``rejoin_damping``. The 30 s and the 50 s scale with ``probe_interval``. After a repair, the
    member is back within its period and another 30 s.

    A member rejoins without probation in these cases:

    - It was evicted for its own pause, as in a debugger, on a suspended laptop or during a long call.
    - Most members have seen an outage or noise within the last minute.
    - It votes, and fewer than three voters are in the view. A voter with a seat is therefore never damped.
    - Its cluster has lost the quorum, or was replaced.

    Slow links count as working if the other members' links are slow too. A member mistakes a virtual machine
    that is paused with its clock for a bad link, so set ``rejoin_damping`` to 30 or 0 on such machines.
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
    A client reports it when the only servers that it reaches have lost their quorum.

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
class Disconnected:
    """This client has found no server with a current view for 5 s. The cluster itself may be healthy.

    The client keeps its last view, which may be outdated, and keeps trying. :class:`Reconnected` always
    follows, unless the client is closed first.
    """

    version: int
    """The version of its last view."""
    reason: str
    """The error of each address that it has tried, as text."""


@public_value
@dataclass(frozen=True, slots=True)
class Reconnected:
    """This client has a current view again, after a :class:`Disconnected`."""

    version: int
    """The version of the current view."""


@public_value
@dataclass(frozen=True, slots=True)
class OtherClusterFound:
    """A member of another cluster answers at the address of a seed or of a member.

    Reported once for each cluster, and once more when this member moves there.

    A cluster that is new, has one member or has no quorum is reported only after ``seed_probe_interval``,
    because a restart leaves such clusters for a moment. The members of a new cluster wait as long before they
    report any other.

    A member of the lower-ranking cluster moves only if the other cluster has a quorum, and the first matching
    rule allows it:

    - If one cluster replaces the other by force, it moves unless ``rejoin=False``.
    - If ``merge=True``, it moves.
    - If ``cluster_id`` is set, it stays.
    - If the member is a durable voter without a quorum, and most voters are durable, so its peers may still
      return, it stays.
    - If the clusters have the same name, and ``merge`` is not False, it moves.
    - If the member is alone, or its cluster has ended or has never been allowed to work, it moves.
    - If the member is a voter that finds the other cluster just after a suspension or a lost quorum, it
      moves.
    - If the member joined less than 20 s ago, not counting start-up grace periods or time in which the other
      cluster had no quorum, it moves.
    - Otherwise, it stays, and you must restart it.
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


FOREIGN_CLUSTER = ClusterId(bytes(ClusterId.SIZE))
"""Stands for the cluster that seeds with another name or TLS may have founded, whose id is unknown."""


class Outranked(NamedTuple):
    """A status event: this cluster grants no lease because the cluster ``rival`` outranks it.

    A ``rival`` of None means that the cluster is no longer outranked.

    ``contact`` is a member of the rival. A ``recent`` cluster has never done exclusive work.
    """

    rival: ClusterId | None
    contact: Endpoint | None = None
    recent: bool = False

    @override
    def __str__(self) -> str:
        if self.rival == FOREIGN_CLUSTER:
            return (
                "no exclusive work runs here, because half or more of the seeds have another cluster_name,"
                " secret or TLS, and may run it themselves; finish the rollout, or correct the seeds"
            )
        return (
            f"no exclusive work runs here, because cluster {self.rival} at {self.contact} outranks this one;"
            " if this lasts, give each service its own cluster_name, the same on all its members"
        )


class VotersMissing(NamedTuple):
    """For the status: the quorum is lost until ``needed`` of these silent voters answer."""

    voters: tuple[Endpoint, ...]
    needed: int

    @override
    def __str__(self) -> str:
        # further voters may be missing: a member asks only a sample, and a non-voter asks rarely
        return f"the quorum needs at least {self.needed} of these voters: {', '.join(map(str, self.voters))}"


class NetworkQuality(NamedTuple):
    """A status event: the network has become ``degraded``, or has recovered."""

    degraded: bool
