"""The metrics of a member besides its counters, defined once for Prometheus and OpenTelemetry."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Literal, NamedTuple

from rapid._member.runtime.services import services_of
from rapid.blocking.member import unwrap
from rapid.cluster import Cluster
from rapid.integrations import AnyCluster
from rapid.integrations.tally import ChangeCounts
from rapid.views.status import MemberState, MemberStatus

type Sample = tuple[int, tuple[str, ...]]
"""A value, and the values of the metric's attributes."""


class Metric(NamedTuple):
    """One metric, named as in OpenTelemetry. Prometheus has underscores in place of the dots."""

    name: str
    kind: Literal["gauge", "counter"]
    unit: str
    description: str
    read: Callable[[AnyCluster, ChangeCounts], Iterable[Sample]]
    attributes: tuple[str, ...] = ()


def label_of(attribute: str) -> str:
    """Return Prometheus's label for an attribute: the last part of its name."""
    return attribute.rpartition(".")[2]


ALERTED = (
    "exclusive_overruns",
    "drains_cut",
    "work_failures",
    "handoffs_failed",
    "other_clusters_found",
    "certificates_expiring",
)
"""Counters that are exported from 0. A rule with ``increase()`` would otherwise miss the first event."""


def counters_of(cluster: AnyCluster) -> dict[str, int]:
    """Return ``cluster.stats``, adding a 0 for each missing counter that monitoring alerts depend on."""
    return {**dict.fromkeys(ALERTED, 0), **cluster.stats}


def _of_view(name: str, unit: str, description: str, field: str) -> Metric:
    def read(cluster: AnyCluster, _: ChangeCounts) -> Iterator[Sample]:
        if (view := cluster.status.view) is not None:
            yield getattr(view, field), ()

    return Metric(name, "gauge", unit, description, read)


def _of_status(name: str, unit: str, description: str, read: Callable[[MemberStatus], int]) -> Metric:
    return Metric(name, "gauge", unit, description, lambda cluster, _: [(int(read(cluster.status)), ())])


def _of_changes(name: str, unit: str, description: str, field: str) -> Metric:
    return Metric(name, "counter", unit, description, lambda _, counts: [(getattr(counts, field), ())])


def _of_work(field: str, unit: str, description: str) -> Metric:
    def read(cluster: AnyCluster, _: ChangeCounts) -> Iterator[Sample]:
        # summed, because plain singletons may share a name, and series must be unique
        totals: Counter[tuple[str, str]] = Counter()
        for context in cluster.work:
            totals[context.kind, context.name] += getattr(context, field)
        return ((total, key) for key, total in totals.items())

    return Metric(
        f"rapid.work.{field}", "gauge", unit, description, read, ("rapid.work.kind", "rapid.work.name")
    )


def _read_identity(cluster: AnyCluster, _: ChangeCounts) -> Iterator[Sample]:
    setup = services_of(cluster if isinstance(cluster, Cluster) else unwrap(cluster)).setup
    if (view := cluster.status.view) is not None:
        yield 1, (view.cluster_id, setup.cluster_name)


def _read_state(cluster: AnyCluster, _: ChangeCounts) -> Iterator[Sample]:
    current = cluster.status.state
    for state in MemberState:
        yield int(state is current), (state.value,)


def _read_removals(_: AnyCluster, counts: ChangeCounts) -> Iterator[Sample]:
    for reason, count in counts.removed.items():
        yield count, (reason.value,)


METRICS = (
    _of_view("rapid.cluster.size", "{member}", "Members of the newest view", "size"),
    _of_view("rapid.view.version", "1", "Version of the newest view", "version"),
    _of_status(
        "rapid.ready",
        "1",
        "1 when in a view with a quorum, and no work hangs or is blocked",
        lambda status: status.is_ready,
    ),
    Metric(
        "rapid.state", "gauge", "1", "1 for the state that the member is in", _read_state, ("rapid.state",)
    ),
    _of_status("rapid.clients", "{client}", "Clients that follow this member", lambda status: status.clients),
    _of_changes("rapid.view.changes", "{view}", "Views after the first", "changes"),
    _of_changes("rapid.views.skipped", "{view}", "Views that were skipped", "skipped"),
    _of_changes("rapid.members.joined", "{member}", "Members that joined", "joined"),
    _of_changes("rapid.members.updated", "{update}", "Updates of members", "updated"),
    Metric(
        "rapid.members.removed",
        "counter",
        "{member}",
        "Members that were removed, by reason",
        _read_removals,
        ("rapid.removal.reason",),
    ),
    _of_changes("rapid.quorum.losses", "1", "Times that the quorum was lost", "quorums_lost"),
    _of_changes("rapid.evictions", "1", "Times that this member was evicted", "evictions"),
    Metric(
        "rapid.cluster.info",
        "gauge",
        "1",
        "1 for the cluster of this member",
        _read_identity,
        ("rapid.cluster_id", "rapid.cluster_name"),
    ),
    _of_status(
        "rapid.cluster.outranked",
        "1",
        "1 while a second cluster outranks this one, which then does no exclusive work",
        lambda status: status.outranked_by is not None,
    ),
    _of_status(
        "rapid.network.degraded",
        "1",
        "1 while most members that this one probes answer late",
        lambda status: status.network_degraded,
    ),
    _of_status(
        "rapid.voters.missing",
        "{member}",
        "Silent voters while the quorum is lost, up to 20",
        lambda status: len(status.missing_voters),
    ),
    _of_status(
        "rapid.voters.seated",
        "{member}",
        "Stopped voters that still count for the quorum",
        lambda status: len(status.seats),
    ),
    _of_status(
        "rapid.members.unreachable",
        "{member}",
        "Members of the view to which this one cannot connect, up to 20",
        lambda status: len(status.unreachable),
    ),
    _of_status(
        "rapid.work.blocked",
        "1",
        "1 while exclusive work or locks cannot be served here, despite a quorum",
        lambda status: status.work_blocked,
    ),
    _of_work("items", "{item}", "Items of this work in the whole cluster"),
    _of_work("owned", "{item}", "Items that the view assigns to this member"),
    _of_work("running", "{item}", "Items that run on this member"),
    _of_work("unassigned", "{item}", "Items without a worker"),
    _of_work("failing", "{item}", "Items whose function has just failed on this member"),
    _of_work("hung", "1", "1 while the event loop of exclusive work or the job of a schedule hangs"),
)
