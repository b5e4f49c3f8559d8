"""Lists the members of a view in the format of Prometheus's HTTP service discovery."""

import re
from typing import Any

from rapid._tools.agent.metadata import without_marks
from rapid.integrations.services import LoopbackCheck, service_address
from rapid.overlay.member import Endpoint
from rapid.views.view import View

METRICS_KEY = "metrics"
"""The metadata key under which a member publishes the port or address of its metrics."""


def scrape_targets(
    view: View,
    key: str,
    port: int,
    me: Endpoint,
    *,
    with_sick: bool = False,
    loopback: LoopbackCheck | None = None,
) -> list[dict[str, Any]]:
    """Return a Prometheus target group for each member. Sick members are included only if ``with_sick``.

    A member without an address under ``key`` is listed at ``port`` of its host, or left out if that is 0.
    Members of one host then share an address, which is listed once: for the member that publishes it, or else
    for the agent ``me``.
    """
    groups: dict[Endpoint, dict[str, Any]] = {}
    for member in sorted(view.members, key=lambda one: (not service_address(one, key), one.endpoint != me)):
        address = service_address(member, key) or Endpoint(member.endpoint.host, port)
        if loopback is not None:
            loopback.check(member, key, address.host, me)
        labels = {
            "cluster_id": view.cluster_id,
            "endpoint": str(member.endpoint),
            "node_id": str(member.node_id),
            "votes": str(member.votes).lower(),
        }
        for name, value in without_marks(member.metadata).items():
            # one invalid label name would make Prometheus reject the whole list
            labels["metadata_" + re.sub(r"[^A-Za-z0-9_]", "_", name)] = value
        if address.port and (with_sick or not member.sick):
            prefixed = {f"__meta_rapid_{name}": value for name, value in labels.items()}
            groups.setdefault(address, {"targets": [str(address)], "labels": prefixed})
    return list(groups.values())
