"""Runs one pod as the kubelet does: volumes, variables, probes, restarts, preStop and the grace period."""

import base64
import json
import os
import re
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from rapid._tools.bench.namespaces import Namespace

from .cluster_dns import DOMAIN, RESOLV_CONF
from .container import ENTRYPOINT, Container, Mount
from .control_plane import NODE_ADDRESS, PODS, PORT, Api, Refused, Resource
from .pod_network import PodNetwork, port_number

BACKOFF = 10.0
"""Seconds before a container that has ended is started again."""
STATUS_DELAY = 2.0
"""Seconds after a container's start at which the kubelet reports it, and with it the pod's address."""


class PodWorker:
    """One pod with one container. :meth:`run` returns when the pod is deleted."""

    def __init__(self, pod: Resource, api: Api, network: PodNetwork, directory: Path) -> None:
        self.pod = pod
        self.name: str = pod["metadata"]["name"]
        self.uid: str = pod["metadata"]["uid"]
        self.host: str = pod["spec"]["nodeName"]
        self.started_at = 0.0
        self.frozen_at: list[float] = []
        self._namespace = Namespace()
        self.address = network.attach(self._namespace)
        self.log = directory / "logs" / f"{self.name}-{self.address}.log"
        self.deleted = threading.Event()
        self.aborted = False
        """Whether the container is killed at the deletion, without preStop and SIGTERM."""
        self.is_lost = False
        """Whether its host has lost power, so that nothing more is reported."""
        self.signalled_at: list[float] = []
        """The times at which the pod's containers got SIGTERM."""
        self.health: Resource = {}
        """The body of the last readiness probe, if it succeeded."""
        self.cluster_ids: set[str] = set()
        """Every cluster id in the response to any probe."""
        self.exits: list[float] = []
        """The times at which the pod's containers ended."""
        self.problems: list[str] = []
        """Events that would be warnings in ``kubectl describe``."""
        (self._spec,) = pod["spec"]["containers"]
        self._api = api
        self._network = network
        self._directory = directory
        self._reported: tuple[bool, str] | None = None

    def run(self) -> None:
        with closing(self._namespace):
            mounts = list(self._prepare_mounts())
            while not self.deleted.is_set():
                self.started_at = time.time()
                self._container = container = self._start(mounts)
                try:
                    self.deleted.wait(STATUS_DELAY)
                    self._report(ready=False)
                    self._supervise(container)
                finally:
                    container.kill()
                    self.exits.append(time.time())
                if self.is_lost:
                    return
                self.health = {}
                self._report(ready=False, state="terminated")
                self.deleted.wait(BACKOFF)
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        self._request("DELETE", f"{PODS}/{self.name}", options)

    def execute(self, *command: str) -> int:
        return self._container.execute(command, 120)

    def freeze(self) -> None:
        self._container.freeze()
        self.frozen_at.append(time.time())

    def lose_host(self) -> None:
        """Kill the container without a word to the control plane. The address becomes silent."""
        self._network.cut_off.add(self.address)
        self.is_lost = self.aborted = True
        self.deleted.set()

    def mark_unready(self) -> None:
        """Do what the node controller does to the pods of a host that has stopped reporting."""
        self._report(ready=False)

    def compare(self, pod: Resource) -> None:
        """Report again if the API has another ``Ready``, as after the node controller missed heartbeats."""
        found = [one["status"] for one in pod["status"].get("conditions", ()) if one["type"] == "Ready"]
        if self._reported is not None and found != [str(self._reported[0])] and not self.is_lost:
            self._reported = None  # the next readiness probe reports

    def _supervise(self, container: Container) -> None:
        """Probe the container until it ends, fails a probe, or the pod is deleted."""
        names = ["startupProbe"] if "startupProbe" in self._spec else ["livenessProbe", "readinessProbe"]
        names = [name for name in names if name in self._spec]
        due, failures = dict.fromkeys(names, 0.0), dict.fromkeys(names, 0)
        grace = self.pod["spec"]["terminationGracePeriodSeconds"]
        while not self.deleted.wait(0.1):
            if container.status is not None:
                # pytest deletes the log after a few more runs
                last = self.log.read_text()[-2000:]
                self.problems.append(f"the container exited with status {container.status}: {last}")
                return
            name = min(due, key=due.__getitem__)
            if time.monotonic() < due[name]:
                continue
            probe = self._spec[name]
            due[name] = time.monotonic() + probe["periodSeconds"]
            body = self._probe(probe)
            failures[name] = 0 if body else failures.get(name, 0) + 1
            has_failed = failures[name] >= probe["failureThreshold"]
            if name == "readinessProbe":
                self.health = body
                if body or has_failed:
                    self._report(ready=bool(body))
            elif has_failed:
                self.problems.append(f"the {name} failed")
                grace = probe.get("terminationGracePeriodSeconds", grace)
                break
            elif name == "startupProbe" and body:
                due = {"livenessProbe": 0.0, "readinessProbe": 0.0}
        if not self.aborted:
            self._terminate(container, grace)

    def _terminate(self, container: Container, grace: float) -> None:
        deadline = time.monotonic() + grace
        hook = self._spec.get("lifecycle", {}).get("preStop")
        try:
            if hook and (status := container.execute(hook["exec"]["command"], grace)) != 0:
                self.problems.append(f"preStop exited with status {status}")
        except subprocess.TimeoutExpired:
            self.problems.append("preStop outlasted the grace period")
        self.signalled_at.append(time.time())
        if not container.stop(max(2.0, deadline - time.monotonic())):
            self.problems.append("the container was killed after its grace period")

    def _probe(self, probe: Resource) -> Resource:
        """Return the body of the response if the probe succeeds, and an empty one otherwise."""
        if "tcpSocket" in probe:
            address = self.address, port_number(probe["tcpSocket"]["port"], self.pod)
            try:
                socket.create_connection(address, probe["timeoutSeconds"]).close()
            except OSError:
                return {}
            return {"listens": True}
        port = port_number(probe["httpGet"]["port"], self.pod)
        try:
            with closing(HTTPConnection(self.address, port, timeout=probe["timeoutSeconds"])) as connection:
                connection.request("GET", probe["httpGet"]["path"], headers={"User-Agent": "kube-probe/1"})
                response = connection.getresponse()
                body: Resource = json.load(response)
        except OSError, HTTPException:
            return {}
        if "cluster_id" in body:
            self.cluster_ids.add(body["cluster_id"])
        return body if 200 <= response.status < 400 else {}

    def _report(self, *, ready: bool, state: str = "running") -> None:
        if (ready, state) == self._reported:
            return
        self._reported = ready, state
        container = {"name": self._spec["name"], "image": self._spec["image"], "imageID": "", "ready": ready}
        details = {"exitCode": 1} if state == "terminated" else {}
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        status = {
            "phase": "Running",
            "podIP": self.address,
            "podIPs": [{"ip": self.address}],
            "conditions": [
                {"type": kind, "status": str(ready), "lastTransitionTime": now}
                for kind in ("Ready", "ContainersReady")
            ],
            "containerStatuses": [{**container, "restartCount": len(self.exits), "state": {state: details}}],
        }
        self._request(
            "PATCH", f"{PODS}/{self.name}/status", {"metadata": {"uid": self.uid}, "status": status}
        )

    def _request(self, method: str, path: str, body: Resource) -> None:
        try:
            self._api.request(method, path, body)
        except Refused as refusal:
            # the pod was deleted by force, and another one may have its name
            if refusal.status not in (404, 409) and "metadata.uid" not in str(refusal):
                raise

    def _start(self, mounts: list[Mount]) -> Container:
        environment = {"KUBERNETES_SERVICE_HOST": NODE_ADDRESS, "KUBERNETES_SERVICE_PORT": str(PORT)}
        for variable in self._spec["env"]:
            environment[variable["name"]] = self._value(variable, environment)
        command = [*self._spec.get("command", ENTRYPOINT), *self._spec.get("args", ())]
        security = self.pod["spec"]["securityContext"]
        return Container(
            [_expand(word, environment) for word in command],
            environment=environment,
            mounts=mounts,
            network=self._namespace,
            hostname=self.name,
            user=security["runAsUser"],
            group=security["runAsGroup"],
            log=self.log,
        )

    def _value(self, variable: Resource, earlier: dict[str, str]) -> str:
        match variable:
            case {"value": value}:
                return _expand(value, earlier)
            case {"valueFrom": {"secretKeyRef": {"name": name, "key": key}}}:
                return self._secret(name)[key].decode()
            case {"valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}:
                return self.address
        section, field = variable["valueFrom"]["fieldRef"]["fieldPath"].split(".")
        return str(self.pod[section][field])

    def _secret(self, name: str) -> dict[str, bytes]:
        data = self._api.request("GET", f"/api/v1/namespaces/default/secrets/{name}")["data"]
        return {key: base64.b64decode(value) for key, value in data.items()}

    def _prepare_mounts(self) -> Iterator[Mount]:
        own = self._directory / "pods" / self.uid
        own.mkdir(parents=True)
        subdomain = self.pod["spec"].get("subdomain")
        names = f"{self.name}.{subdomain}.{DOMAIN} {self.name}" if subdomain else self.name
        files = {
            "resolv.conf": RESOLV_CONF,
            "hosts": f"127.0.0.1 localhost\n{self.address} {names}\n",
            "nsswitch.conf": "hosts: files dns\n",
        }
        for name, text in files.items():
            (own / name).write_text(text)
            (own / name).chmod(0o644)
            yield Mount(own / name, f"/etc/{name}")
        volumes = {volume["name"]: volume for volume in self.pod["spec"].get("volumes", ())}
        for mount in self._spec.get("volumeMounts", ()):
            source = self._prepare_volume(volumes[mount["name"]], own)
            yield Mount(source, mount["mountPath"], mount.get("readOnly", False))

    def _prepare_account(self, path: Path) -> Path:
        account = f"/api/v1/namespaces/default/serviceaccounts/{self.pod['spec']['serviceAccountName']}"
        bound = {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": self.name, "uid": self.uid}}
        token = self._api.request("POST", f"{account}/token", {"spec": bound})["status"]["token"]
        files = {"token": token, "ca.crt": self._api.certificate.read_text(), "namespace": "default"}
        path.mkdir()
        path.chmod(0o755)
        for name, text in files.items():
            (path / name).write_text(text)
            (path / name).chmod(0o644)
        return path

    def _prepare_volume(self, volume: Resource, own: Path) -> Path:
        """Return the volume's directory, which belongs to root and to the pod's ``fsGroup``."""
        if "projected" in volume:
            return self._prepare_account(own / volume["name"])
        is_secret = "secret" in volume
        claims = self._directory / "claims"
        path = own / volume["name"] if is_secret else claims / volume["persistentVolumeClaim"]["claimName"]
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, 0, self.pod["spec"]["securityContext"]["fsGroup"])
        path.chmod(0o2775)
        if is_secret:
            for key, content in self._secret(volume["secret"]["secretName"]).items():
                (path / key).write_bytes(content)
                (path / key).chmod(volume["secret"]["defaultMode"])
        return Path(path)


def _expand(text: str, variables: dict[str, str]) -> str:
    """Replace each ``$(NAME)``. As in Kubernetes, an unknown name stays as it is."""
    return re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), text)
