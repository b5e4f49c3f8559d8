"""Parses and checks the arguments of a world's methods. Invalid ones raise :class:`ScenarioError`."""

from collections.abc import Mapping, Sequence
from math import isfinite
from typing import Any

from rapid.errors import EndpointError, MetadataError, SettingsError
from rapid.overlay.member import ClusterId, Endpoint, as_endpoint, checked_cluster_name, checked_metadata
from rapid.settings import require_consistent
from rapid.simulation.errors import ScenarioError

type Address = str | Endpoint
type Addresses = Address | Sequence[Address] | None
"""One address, several, or None for all."""


def parse_endpoint(field: str, address: Address) -> Endpoint:
    """Convert an address to an endpoint. Raises :class:`ScenarioError` for ``field`` when it is not valid."""
    if isinstance(address, Endpoint):
        return address
    try:
        return as_endpoint(address)
    except EndpointError as problem:
        raise ScenarioError(field, str(problem)) from None


def parse_endpoints(field: str, addresses: Sequence[Address]) -> tuple[Endpoint, ...]:
    """Convert several addresses to endpoints."""
    return tuple(parse_endpoint(field, address) for address in addresses)


def parse_metadata(metadata: Mapping[str, str] | None) -> Mapping[str, str] | None:
    """Return a read-only copy of the metadata. Raises :class:`ScenarioError` if they are invalid."""
    try:
        return None if metadata is None else checked_metadata(metadata)
    except MetadataError as problem:
        raise ScenarioError("metadata", str(problem)) from None


def node_options(
    *,
    rejoin: bool,
    merge: bool | None,
    expected: int = 1,
    cluster_id: ClusterId | str | None = None,
    cluster_name: str,
) -> dict[str, Any]:
    """Return the options for a host's nodes. Raises :class:`ScenarioError` when they are inconsistent."""
    require_at_least("expected", expected, 1, "processes")
    options: dict[str, Any] = {"rejoin": rejoin, "merge": merge, "bootstrap_expect": expected}
    try:
        options["cluster_name"] = checked_cluster_name(cluster_name)
        if cluster_id is not None:
            require_consistent(merge=bool(merge), bootstrap_expect=expected, cluster_id=cluster_id)
    except SettingsError as problem:
        raise ScenarioError(problem.field, problem.problem) from None
    if cluster_id is not None:
        try:
            options["cluster_id"] = (
                cluster_id if isinstance(cluster_id, ClusterId) else ClusterId.parse(cluster_id)
            )
        except ValueError as problem:
            raise ScenarioError("cluster_id", str(problem)) from None
    return options


def require_at_least(field: str, value: int, least: int, unit: str = "") -> None:
    """Raise :class:`ScenarioError` for ``field`` when ``value``, a number of ``unit``, is below ``least``."""
    if value < least:
        raise ScenarioError(field, f"must be at least {least}, got {value} {unit}".rstrip())


def require_duration(field: str, seconds: float) -> None:
    """Raise :class:`ScenarioError` for ``field`` unless ``seconds`` is finite and not negative."""
    if not (isfinite(seconds) and seconds >= 0):
        raise ScenarioError(field, f"must be at least 0, got {seconds} s")
