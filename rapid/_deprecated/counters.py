"""The deprecated keys of counters, and the metrics that were named after them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

_RESPELLED = (
    *("bytes received", "bytes sent", "catch-up requests", "certificates reloaded", "classic decisions"),
    *("classic rounds", "cuts caught up", "fast decisions", "frames received", "frames sent"),
    *("handshakes failed", "implicit alerts", "late observe requests", "messages received"),
    *("ranks forgotten", "seeds probed", "snapshots installed", "streams accepted", "streams broken"),
    *("streams failed", "unstable subjects expired", "rejected:implausible rank"),
)
"""Keys whose successors only have underscores in place of spaces and hyphens."""

_RENAMED = {
    "anti-entropy exchanges": "gossip_exchanges",
    "certificates refused": "certificates_rejected",
    "checks failed": "health_checks_failed",
    "checks late": "health_checks_timed_out",
    "checks passed": "health_checks_passed",
    "checks raised": "health_checks_raised",
    "exchanges at random": "random_syncs",
    "fresh beginnings proposed": "epoch_resets_proposed",
    "joiners passed over": "joiners_expired",
    "joins from a held address": "joins_from_address_in_use",
    "joins refused": "joins_rejected",
    "late facts": "late_gossip",
    "other clusters met": "other_clusters_found",
    "seed look-ups failed": "seed_lookups_failed",
    "streams closed for others": "streams_evicted_outbound",
    "told decisions": "learned_decisions",
    "unreachable joiners": "joiners_unreachable",
    "words doubted": "reports_suppressed",
}

_REASONS = {
    "dropped:catch-up requests": "dropped:catch_up_request",
    "dropped:future facts": "dropped:future_gossip",
    "dropped:own alerts": "dropped:own_alert",
    "rejected:alert: joiner is a member already": "rejected:alert_joiner_is_member",
    "rejected:alert: observer does not hold these rings": "rejected:alert_not_an_observer",
    "rejected:alert: observer is no member": "rejected:alert_of_non_member",
    "rejected:alert: subject is no member": "rejected:alert_about_non_member",
    "rejected:alert: too many joiners": "rejected:alert_too_many_joiners",
    "rejected:certificate does not name sender": "rejected:certificate_identity",
    "rejected:cut contradicts a decision": "rejected:contradicting_cut",
    "rejected:cuts of another cluster": "rejected:cuts_of_other_cluster",
    "rejected:decision contradicts its digest": "rejected:contradicting_decision",
    "rejected:decision of another cluster": "rejected:decision_of_other_cluster",
    "rejected:departure of a non-member": "rejected:leave_of_non_member",
    "rejected:departure of an earlier process": "rejected:leave_of_earlier_process",
    "rejected:facts of a non-member": "rejected:gossip_of_non_member",
    "rejected:facts of another cluster": "rejected:gossip_of_other_cluster",
    "rejected:join with another cluster": "rejected:join_with_other_cluster",
    "rejected:join with another h": "rejected:join_with_other_h",
    "rejected:join with another k": "rejected:join_with_other_k",
    "rejected:join with another l": "rejected:join_with_other_l",
    "rejected:join with another protocol version": "rejected:join_with_other_protocol_version",
    "rejected:observe request for another cluster": "rejected:observe_request_for_other_cluster",
    "rejected:observe request for another process": "rejected:observe_request_for_other_process",
    "rejected:promise contradicts itself": "rejected:contradicting_promise",
    "rejected:proposal does not apply": "rejected:inapplicable_proposal",
    "rejected:refounding of another view": "rejected:unrelated_new_cluster",
    "rejected:refounding without this member": "rejected:new_cluster_without_member",
    "rejected:request for another cluster": "rejected:request_for_other_cluster",
    "rejected:request of one who is ahead": "rejected:request_from_newer_version",
    "rejected:snapshot of another cluster": "rejected:snapshot_of_other_cluster",
    "rejected:snapshot with another K": "rejected:snapshot_with_other_k",
    "rejected:snapshot without this member": "rejected:snapshot_without_member",
    "rejected:voter is no member": "rejected:vote_of_non_voter",
    "rejected:word against an earlier one": "rejected:conflicting_vote",
    "rejected:word of a joiner that is not waiting here": "rejected:unknown_relayed_joiner",
}

SIMULATED = {
    "OtherCluster": "OtherClusterFound",
    "clusters without a quorum": "clusters_without_quorum",
    "connections refused": "connections_refused",
    "connections reset": "connections_reset",
    "crashed with host": "crashed_with_host",
    "distinct sizes": "distinct_sizes",
    "inputs handled slowly": "inputs_handled_slowly",
    "inputs queued in a pause": "inputs_queued_in_pause",
    "messages cut off": "messages_cut_off",
    "messages duplicated": "messages_duplicated",
    "messages for a dead process": "messages_to_dead_process",
    "messages for a host that is gone": "messages_to_dead_host",
    "messages lost": "messages_lost",
    "messages reordered": "messages_reordered",
    "messages to unknown addresses": "messages_to_unknown_addresses",
    "node ids renewed": "node_ids_renewed",
    "replies to a dead process": "replies_to_dead_process",
    "second classic rounds": "second_classic_rounds",
}
"""Keys that only the simulator counts."""


def _respell(key: str) -> str:
    return key.replace(" ", "_").replace("-", "_")


SUCCESSORS = {key: _respell(key) for key in _RESPELLED} | _RENAMED | _REASONS | SIMULATED

METRICS = {new: _respell(old) for old, new in _RENAMED.items()}
"""The deprecated name of a Prometheus counter, without prefix and suffix, by its current one.

Reworded ``reason`` labels have no aliases: a second series in one metric would double its sum.
"""

OPENTELEMETRY_METRIC: Final = ("rapid.stats", "counter", "1", "Deprecated; use the metric of each counter.")
"""The name, kind, unit and description of the deprecated metric that combined all counters."""
OPENTELEMETRY_ATTRIBUTES = ("rapid.stat",)

_FORMER = {new: old for old, new in SUCCESSORS.items()}


def former_counts(counts: Mapping[str, int]) -> dict[str, int]:
    """Return the counts, each under its deprecated key if it has one."""
    return {_FORMER.get(key, key): count for key, count in counts.items()}
