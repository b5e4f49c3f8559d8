"""Decides which pods may run a replica, and at which addresses."""

from collections.abc import Iterable
from datetime import datetime
from fnmatch import fnmatchcase

from lightkube.models.core_v1 import Container, ContainerStatus, Pod, PodStatus

from rapid._member.parsing import normalize_address
from rapid.overlay.member import Endpoint


def list_replicas(pods: Iterable[Pod], port: int | str, now: datetime) -> list[Endpoint]:
    """Return the addresses of the pods that may run at the API server's time ``now``, the oldest first."""
    found: list[Endpoint] = []
    for pod in sorted(pods, key=by_age):
        if (status := pod.status) is None or _has_ended(pod, status, now) or _is_on_lost_node(status):
            continue
        declared = find_declared(pod, port)
        numbers = [port] if isinstance(port, int) else declared
        open_ports = [number for number in numbers if not _awaits_restart(status, declared.get(number))]
        hosts = [one.ip for one in status.podIPs or ()] or [status.podIP or ""]
        found += [Endpoint(host, number) for host in hosts if host for number in open_ports]
    return list(dict.fromkeys(found))


def find_pod(pods: Iterable[Pod], address: Endpoint, port: int | str, now: datetime) -> Pod | None:
    """Return the pod that is listed with an address."""
    wanted = normalize_address(address)
    return next((pod for pod in pods if wanted in list_replicas([pod], port, now)), None)


def read_revision(pod: Pod | None) -> str | None:
    """Return a text that changes whenever anything in the pod's object does."""
    metadata = None if pod is None else pod.metadata
    return f"{metadata.uid} {metadata.resourceVersion}" if metadata and metadata.resourceVersion else None


def list_crashed(pods: Iterable[Pod], port: int | str, now: datetime) -> frozenset[Endpoint]:
    """Return the addresses of the pods whose member may have crashed, although they are listed as replicas.

    Such a pod has an exited container, and does not declare which container has the member's port.
    """
    return frozenset(
        address
        for pod in pods
        if pod.status is not None
        and any(map(_has_exited, _list_lasting(pod, pod.status)))
        and not find_declared(pod, port)
        for address in list_replicas([pod], port, now)
    )


def find_declared(pod: Pod, port: int | str) -> dict[int, str]:
    """Return a pod's container ports that match a port number or name, each with its container's name."""
    return {number: one.name for one in list_containers(pod) for number in _find_ports(one, port)}


def list_containers(pod: Pod) -> list[Container]:
    return [*pod.spec.containers, *(pod.spec.initContainers or ())] if pod.spec else []


def _list_lasting(pod: Pod, status: PodStatus) -> list[ContainerStatus]:
    """Return the states of the containers that are meant to keep running."""
    sidecars = {one.name for one in list_containers(pod) if one.restartPolicy == "Always"}
    started_first = [one for one in status.initContainerStatuses or () if one.name in sidecars]
    return [*(status.containerStatuses or ()), *started_first]


def by_age(pod: Pod) -> tuple[str, str]:
    return (str(pod.metadata.creationTimestamp), str(pod.metadata.name)) if pod.metadata else ("", "")


def _find_ports(container: Container, port: int | str) -> list[int]:
    return [
        one.containerPort
        for one in container.ports or ()
        if (one.containerPort == port if isinstance(port, int) else fnmatchcase(one.name or "", port))
    ]


def _has_ended(pod: Pod, status: PodStatus, now: datetime) -> bool:
    # the timestamp is the end of the grace period; on a lost node nobody ever confirms the deletion
    deadline = pod.metadata.deletionTimestamp if pod.metadata else None
    return status.phase in ("Succeeded", "Failed") or (deadline is not None and deadline < now)


def _is_on_lost_node(status: PodStatus) -> bool:
    """Return whether the node controller has marked the pod as not ready, because its node is lost.

    The kubelet does so only for a container that is not ready, or for a readiness gate.
    """
    conditions = {one.type: one for one in status.conditions or ()}
    ready, containers = conditions.get("Ready"), conditions.get("ContainersReady")
    if ready is None or containers is None or ready.status == "True":
        return False
    return containers.status == "True" and ready.reason != "ReadinessGatesNotReady"


def _awaits_restart(status: PodStatus, container: str | None) -> bool:
    """Return whether this container has exited or, with None, all have. A restart can take minutes."""
    states = [*(status.containerStatuses or ()), *(status.initContainerStatuses or ())]
    states = [one for one in states if container in (None, one.name)]
    return bool(states) and all(map(_has_exited, states))


def _has_exited(container: ContainerStatus) -> bool:
    state, last = container.state, container.lastState
    if state is None or state.running is not None:
        return False
    return state.terminated is not None or (last is not None and last.terminated is not None)
