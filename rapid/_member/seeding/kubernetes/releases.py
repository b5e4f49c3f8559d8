"""Finds out whether a selector omits other releases of its service."""

import re
from collections.abc import Iterable
from datetime import datetime

from lightkube.models.core_v1 import Pod

from rapid._member.seeding.kubernetes.pods import by_age, find_declared, list_containers, list_replicas
from rapid.errors import SettingsError
from rapid.protocol.clearance.siblings import Sibling

_TERM = re.compile(r"(?:[^,(]|\([^)]*\))+")
_ONE_RELEASE = re.compile(r"([\w./-]*[-_./])?(version|revision|hash|chart)(\s*==?.*|\s+in\s*\([^,]*\))")
"""A pattern for a selector term that allows only one value of a label that each release changes."""
_REPLICATORS = ("ReplicaSet", "StatefulSet", "DaemonSet", "ReplicationController", "Job", "CloneSet")
"""The kinds of controller whose pods all have one role. An operator's resource may own pods of any role."""


def split_selector(selector: str) -> list[str]:
    return [term.strip() for term in _TERM.findall(selector)]


def require_all_releases(selector: str) -> None:
    """Raise SettingsError if a selector has a label that differs between releases."""
    for term in split_selector(selector):
        if _ONE_RELEASE.fullmatch(term.lower()):
            raise SettingsError(
                "selector",
                f"with the label {term!r}, another release would found a second cluster; leave it out, or"
                " pass search_namespace=False (--no-search-namespace) if each is a separate service",
            )


def list_siblings(pods: Iterable[Pod], own: Pod, port: int | str, now: datetime) -> list[Sibling]:
    """Return the pods that may be another release of this service, by address.

    Such a pod has the same controller as ``own``, or shares the name or image of its member's container.
    """
    owner, marks, found = _find_owner(own), _list_marks(own, port), {}
    replicates = owner is not None and owner[0] in _REPLICATORS
    for pod in pods:
        has_same_owner = owner is not None and _find_owner(pod) == owner
        if has_same_owner or not marks.isdisjoint(_list_marks(pod, port)):
            for address in list_replicas([pod], port, now):
                found[address] = Sibling(address, by_age(pod) < by_age(own), has_same_owner and replicates)
    return list(found.values())


def _find_owner(pod: Pod) -> tuple[str, str] | None:
    """Return the kind and the name of a pod's controller. All ReplicaSets of a Deployment count as one."""
    if pod.metadata is None:
        return None
    owner = next((one for one in pod.metadata.ownerReferences or () if one.controller), None)
    if owner is None:
        return None
    name = owner.name
    for key, value in (pod.metadata.labels or {}).items():
        if key.endswith("pod-template-hash"):  # Argo Rollouts has a label of its own
            name = name.removesuffix(f"-{value}")
    return owner.kind, name


def _list_marks(pod: Pod, port: int | str) -> set[tuple[str, str]]:
    """Return the names and the untagged images of the containers that may run a member."""
    declaring = set(find_declared(pod, port).values())
    containers = [one for one in list_containers(pod) if one.name in declaring]
    containers = containers or (pod.spec.containers if pod.spec else [])
    images = {("image", re.sub(r"(:[^/@]*)?(@.*)?$", "", one.image)) for one in containers if one.image}
    return images | {("name", one.name) for one in containers}
