"""Stands in for the scheduler, and for the kubelets of two hosts: their heartbeats and their loops."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Self

from .control_plane import PODS, Api, Refused, Resource
from .pod_network import PodNetwork
from .pod_worker import PodWorker

HOSTS = ("host-a", "host-b")
STATUS_PERIOD = 10.0
"""Seconds between the kubelet's comparisons of its pods' statuses with those in the API."""
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"


class Node:
    """Runs every pod of the namespace ``default`` for the duration of a ``with`` block."""

    def __init__(self, api: Api, network: PodNetwork, directory: Path) -> None:
        self.workers: list[PodWorker] = []
        """The workers of all pods so far, including deleted ones."""
        self._api = api
        self._network = network
        self._directory = directory
        self.slices: list[Resource] = []
        self._hosts = HOSTS
        """The hosts that are not lost."""
        self._compared_at = 0.0
        self._stopping = threading.Event()
        self._threads = ThreadPoolExecutor(max_workers=64)
        self._tasks: list[Future[None]] = []
        (directory / "logs").mkdir()

    def __enter__(self) -> Self:
        for host in HOSTS:
            self._api.request("POST", "/api/v1/nodes", {"metadata": {"name": host}})
        self._report_hosts()
        self._spawn(self._keep_reporting)
        self._spawn(self._follow)
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._threads.shutdown()
        self.raise_errors()

    def raise_errors(self) -> None:
        """Raise the first error of any stand-in."""
        for task in self._tasks:
            if task.done():
                task.result()

    def lose(self, host: str) -> None:
        """Turn a host off. The real node controller finds that out."""
        self._hosts = tuple(other for other in self._hosts if other != host)
        for worker in self.workers:
            if worker.host == host:
                worker.lose_host()

    def _keep_reporting(self) -> None:
        while not self._stopping.wait(5):
            self._report_hosts()

    def _report_hosts(self) -> None:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        status = {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": now}]}
        for host in self._hosts:
            self._api.request("PATCH", f"/api/v1/nodes/{host}/status", {"status": status})

    def _spawn(self, function: Callable[[], None]) -> None:
        self._tasks.append(self._threads.submit(function))

    def _follow(self) -> None:
        try:
            while not self._stopping.wait(0.3):
                self._synchronize()
        finally:
            for worker in self.workers:
                worker.aborted = True
                worker.deleted.set()

    def _synchronize(self) -> None:
        pods = {pod["metadata"]["uid"]: pod for pod in self._api.items(PODS)}
        known = {worker.uid for worker in self.workers}
        new = []
        for uid, pod in pods.items():
            if "nodeName" not in pod["spec"]:
                self._bind(pod)
            elif uid not in known:
                new.append(PodWorker(pod, self._api, self._network, self._directory))
        self.workers = [*self.workers, *new]
        for worker in self.workers:
            if worker.uid not in pods:
                worker.aborted = True
            if worker.aborted or "deletionTimestamp" in pods[worker.uid]["metadata"]:
                worker.deleted.set()
        if time.monotonic() > self._compared_at + STATUS_PERIOD:
            self._compared_at = time.monotonic()
            for worker in self.workers:
                if worker.uid in pods:
                    worker.compare(pods[worker.uid])
        present = {worker.address: worker.pod for worker in self.workers if worker.uid in pods}
        self._network.enforce(self._api.items(POLICIES), present)
        self.slices = self._api.items(SLICES)
        for worker in new:
            self._spawn(worker.run)

    def _bind(self, pod: Resource) -> None:
        name = pod["metadata"]["name"]
        host = min(self._hosts, key=[one.host for one in self.workers if not one.deleted.is_set()].count)
        binding = {"metadata": {"name": name}, "target": {"kind": "Node", "name": host}}
        try:
            self._api.request("POST", f"{PODS}/{name}/binding", binding)
        except Refused as refusal:
            # the pod was deleted meanwhile
            if refusal.status not in (404, 409):
                raise
