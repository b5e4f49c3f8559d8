"""Formats the metrics for Prometheus at ``/metrics``, if prometheus_client is installed."""

from __future__ import annotations

from collections.abc import Mapping

from rapid._tools.agent.admin import Exposition
from rapid.cluster import Cluster


def exposition_of(cluster: Cluster, counts: Mapping[str, int]) -> Exposition | None:
    """Return a function that formats the metrics of a cluster, and counters of this process, as text.

    Returns None without that package.

    Call it on an event loop, before the cluster starts.
    """
    try:
        from prometheus_client import CONTENT_TYPE_LATEST, CollectorRegistry, generate_latest

        from rapid.integrations.prometheus import ClusterCollector, CounterCollector
    except ModuleNotFoundError as missing:
        if missing.name not in ("prometheus_client", "ssl", "_ssl"):
            raise
        return None
    registry = CollectorRegistry()
    registry.register(ClusterCollector(cluster))
    registry.register(CounterCollector(counts))
    return lambda: (generate_latest(registry), CONTENT_TYPE_LATEST)
