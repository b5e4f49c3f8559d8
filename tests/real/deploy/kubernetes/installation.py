"""The applied manifest, and the promises that every scenario must keep."""

import re
import secrets
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from math import inf
from pathlib import Path

import pytest

from rapid._tools.bench.checkout import ROOT
from rapid._tools.bench.namespaces import Namespace
from rapid._tools.bench.network import obstacle
from tests.real.deploy.processes import wait_until

from .cluster_dns import cluster_dns
from .control_plane import PODS, Api, Resource, control_plane
from .node import Node
from .pod_network import PodNetwork
from .pod_worker import PodWorker
from .terms import Term, overlaps, read_terms

MANIFESTS = ROOT / "deploy" / "kubernetes"
PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "bwrap", "coredns")
WORKLOADS = "/apis/apps/v1/namespaces/default"
SHARDS = 8


class Installation:
    """Applies the manifest as the guide says, and watches its pods."""

    manifest = "rapid.yaml"
    dns_ttl = 30

    def __init__(self, api: Api, node: Node, network: PodNetwork, directory: Path) -> None:
        self.api = api
        self.node = node
        self.network = network
        self.kubectl = api.kubectl
        self._directory = directory

    def apply(self) -> None:
        (secret := self._directory / "secret").write_text(f"{secrets.token_hex(32)}\n")
        self.kubectl("create", "secret", "generic", "rapid-secret", f"--from-file=secret={secret}")
        self.kubectl(
            "create", "secret", "generic", "rapid-admin", f"--from-literal=token={secrets.token_hex()}"
        )
        restricted = [f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn")]
        self.kubectl("label", "namespace", "default", *restricted)
        (manifest := self._directory / self.manifest).write_text(self.read_manifest())
        self.kubectl("apply", "--validate=strict", "-f", str(manifest))

    def read_manifest(self) -> str:
        return (MANIFESTS / self.manifest).read_text()

    def pods(self) -> dict[str, PodWorker]:
        """Return the pods that are not being deleted, by name."""
        return {worker.name: worker for worker in self.node.workers if not worker.deleted.is_set()}

    def addresses(self) -> set[str]:
        return {worker.address for worker in self.pods().values()}

    def terms(self) -> list[Term]:
        return [
            term
            for worker in self.node.workers
            if worker.log.exists()
            for term in read_terms(worker.log.stem, worker.log.read_text(), self._find_ends(worker))
        ]

    def settle(self, *, members: int = 5) -> None:
        """Wait until all pods are current, ready and in one view, and each shard has a worker."""
        wait_until(lambda: self._is_settled(members), self.describe)
        assert len(self._cluster_ids()) == 1
        found = overlaps(self.terms())
        assert not found, f"two pods worked on one shard: {found}\n{self.describe()}"

    def problems(self) -> list[str]:
        """Return all restarts, failed hooks and exceeded grace periods so far."""
        return [
            f"{worker.log.stem}: {problem}" for worker in self.node.workers for problem in worker.problems
        ]

    def describe(self) -> str:
        lines = [
            f"{name} at {worker.address}: {worker.health or 'not ready'}"
            for name, worker in self.pods().items()
        ]
        working = sorted(term.shard for term in self.terms() if term.end == inf)
        return "\n".join(
            [*lines, f"worked on: {working}", *self.problems(), f"logs: {self._directory / 'logs'}"]
        )

    def _find_ends(self, worker: PodWorker) -> list[float]:
        """Return the times at which a pod's programs stopped running."""
        return [*worker.exits, *worker.frozen_at]

    def _is_settled(self, members: int) -> bool:
        self.node.raise_errors()
        assert len(self._cluster_ids()) <= 1, f"several cluster ids: {self._cluster_ids()}\n{self.describe()}"
        workloads = self.api.items(f"{WORKLOADS}/statefulsets") + self.api.items(f"{WORKLOADS}/deployments")
        if not all(map(is_rolled_out, workloads)):
            return False
        workers = self.pods().values()
        pods = [pod["metadata"] for pod in self.api.items(PODS)]
        if any("deletionTimestamp" in pod for pod in pods):
            return False
        if {pod["uid"] for pod in pods} != {worker.uid for worker in workers}:
            return False
        views = {(worker.health.get("version"), worker.health.get("size")) for worker in workers}
        working = {term.shard for term in self.terms() if term.end == inf}
        return [size for _, size in views] == [members] and len(working) == SHARDS

    def _cluster_ids(self) -> set[str]:
        """Return every cluster id that any pod has ever shown in a probe, a log line or a fencing token."""
        found = {term.token.cluster_id for term in self.terms()}
        for worker in self.node.workers:
            found |= worker.cluster_ids
            if worker.log.exists():
                found |= set(re.findall(r'"cluster_id": ?"([0-9a-f]{32})"', worker.log.read_text()))
        return found


@contextmanager
def install[Installed: Installation](kind: type[Installed], directory: Path) -> Iterator[Installed]:
    """Start a control plane and a node, and apply a manifest."""
    if missing := [program for program in PROGRAMS if shutil.which(program) is None]:
        pytest.fail(
            f"{', '.join(missing)} not found: run make kubernetes, which installs them", pytrace=False
        )
    if reason := obstacle():
        pytest.fail(f"cannot create a network for pods: {reason}", pytrace=False)
    # threads and processes inherit the namespace, so that nothing here can reach the machine's network
    with closing(Namespace()) as namespace, namespace.entered():
        network = PodNetwork()
        with (
            control_plane(directory / "control-plane") as api,
            cluster_dns(api, directory, kind.dns_ttl),
            Node(api, network, directory) as node,
        ):
            installation = kind(api, node, network, directory)
            installation.apply()
            yield installation


def is_rolled_out(workload: Resource) -> bool:
    status, wanted = workload["status"], workload["spec"]["replicas"]
    counts = [status.get(name, 0) for name in ("replicas", "updatedReplicas", "readyReplicas")]
    return bool(
        status.get("observedGeneration") == workload["metadata"]["generation"] and counts == [wanted] * 3
    )
