"""Decides which pods may run a replica, and at which addresses."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from fnmatch import fnmatchcase

from lightkube.models.core_v1 import Container, ContainerStatus, Pod, PodStatus

from rapid.overlay.member import Endpoint


def list_replicas(pods: Iterable[Pod], port: int | str, now: datetime) -> list[Endpoint]:
    """Return the addresses of the pods that may run at the API server's time ``now``, the oldest first."""
    found: list[Endpoint] = []
    for pod in sorted(pods, key=_by_age):
        if (status := pod.status) is None or _has_ended(pod, status, now) or _is_on_lost_node(status):
            continue
        containers = [*pod.spec.containers, *(pod.spec.initContainers or ())] if pod.spec else []
        declared = {number: one.name for one in containers for number in _find_ports(one, port)}
        numbers = [port] if isinstance(port, int) else declared
        open_ports = [number for number in numbers if not _awaits_restart(status, declared.get(number))]
        hosts = [one.ip for one in status.podIPs or ()] or [status.podIP or ""]
        found += [Endpoint(host, number) for host in hosts if host for number in open_ports]
    return list(dict.fromkeys(found))


def _by_age(pod: Pod) -> tuple[str, str]:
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
    """Return whether the node controller has reset ``Ready``. The kubelet does that only for two reasons."""
    conditions = {one.type: one for one in status.conditions or ()}
    ready, containers = conditions.get("Ready"), conditions.get("ContainersReady")
    if ready is None or containers is None or ready.status == "True":
        return False
    return containers.status == "True" and ready.reason != "ReadinessGatesNotReady"


def _awaits_restart(status: PodStatus, container: str | None) -> bool:
    """Return whether this container, or else each one, has exited. Its back-off can last for minutes."""
    states = [*(status.containerStatuses or ()), *(status.initContainerStatuses or ())]
    states = [one for one in states if container in (None, one.name)]
    return bool(states) and all(map(_has_exited, states))


def _has_exited(container: ContainerStatus) -> bool:
    state, last = container.state, container.lastState
    if state is None or state.running is not None:
        return False
    return state.terminated is not None or (last is not None and last.terminated is not None)
