"""The real etcd, kube-apiserver and kube-controller-manager, with RBAC, on a private network."""

import json
import secrets
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.real.deploy.processes import running, wait_until

Resource = dict[str, Any]

PODS = "/api/v1/namespaces/default/pods"
PORT = 6443
NODE_ADDRESS = "10.244.0.1"
CONTROLLERS = (
    "statefulset,deployment,replicaset,disruption,serviceaccount,endpointslice,"
    "nodelifecycle,taint-eviction-controller"
)
AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [{"level": "Metadata", "userGroups": ["system:serviceaccounts"]}],
}


class Refused(Exception):
    """The API server answered with an error."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"{status}: {text}")
        self.status = status


class Api:
    """A client of the API server, with the rights of an administrator."""

    stop_server: Callable[[], None]
    start_server: Callable[[], None]

    def __init__(self, directory: Path) -> None:
        self.token = secrets.token_hex(16)
        self.certificate = directory / "certificates" / "apiserver.crt"
        self.kubeconfig = directory / "kubeconfig"
        self._cache = directory / "cache"
        self.audit_log = directory / "audit.log"
        self._restarting = threading.Lock()

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Kill the API server, and start it again after the block."""
        with self._restarting:
            self.stop_server()
            try:
                yield
            finally:
                self.start_server()

    def list_requests_of(self, address: str) -> list[str]:
        """Return the verb of each request that a pod has sent."""
        events = map(json.loads, self.audit_log.read_text().split("\n")[:-1])
        return [event["verb"] for event in events if address in event["sourceIPs"]]

    def request(self, method: str, path: str, body: Resource | None = None) -> Resource:
        """Send a request, and return the response. Waits out a restart. Raises Refused."""
        try:
            return self._send(method, path, body)
        except OSError, HTTPException, Refused:
            if not self._restarting.locked():
                raise
        with self._restarting:
            return self._send(method, path, body)

    def _send(self, method: str, path: str, body: Resource | None = None) -> Resource:
        media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": media_type}
        context = ssl.create_default_context(cafile=self.certificate)
        with closing(HTTPSConnection(NODE_ADDRESS, PORT, context=context, timeout=60)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        if response.status >= 300:
            raise Refused(response.status, text)
        return {} if text == "ok" else dict(json.loads(text))

    def items(self, path: str) -> list[Resource]:
        return list(self.request("GET", path)["items"])

    def kubectl(self, *arguments: str) -> str:
        """Run kubectl, and return its output. A warning of the server counts as a failure."""
        options = [f"--kubeconfig={self.kubeconfig}", f"--cache-dir={self._cache}", "--warnings-as-errors"]
        done = subprocess.run(["kubectl", *options, *arguments], capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"kubectl {' '.join(arguments)}: {done.stderr}"
        return done.stdout

    def has(self, path: str) -> bool:
        try:
            self._send("GET", path)
        except OSError, Refused:
            return False
        return True


@contextmanager
def control_plane(directory: Path) -> Iterator[Api]:
    """Run the three servers on their default ports. The calling thread must be in a network of its own."""
    directory.mkdir()
    api = Api(directory)
    _write_credentials(directory, api)
    (directory / "audit.json").write_text(json.dumps(AUDIT_POLICY))
    etcd = ["etcd", f"--data-dir={directory / 'etcd'}"]
    api_server = [
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        f"--bind-address={NODE_ADDRESS}",
        f"--advertise-address={NODE_ADDRESS}",
        "--authorization-mode=RBAC",
        f"--audit-policy-file={directory / 'audit.json'}",
        f"--audit-log-path={api.audit_log}",
        "--endpoint-reconciler-type=none",
        f"--cert-dir={api.certificate.parent}",
        f"--token-auth-file={directory / 'tokens.csv'}",
        "--service-cluster-ip-range=10.96.0.0/24",
        "--service-account-issuer=https://test.invalid",
        f"--service-account-key-file={directory / 'accounts.key'}",
        f"--service-account-signing-key-file={directory / 'accounts.key'}",
    ]
    controllers = [
        "kube-controller-manager",
        f"--kubeconfig={api.kubeconfig}",
        "--secure-port=0",
        "--leader-elect=false",
        f"--controllers={CONTROLLERS}",
    ]
    with ExitStack() as stack:
        servers: list[subprocess.Popen[bytes]] = []

        def has_started(path: str) -> bool:
            ended = [server.args for server in servers if server.poll() is not None]
            assert not ended, f"a server has ended; see the logs in {directory}: {ended}"
            return api.has(path)

        def start(*commands: list[str], until: str) -> None:
            for command in commands:
                servers.append(stack.enter_context(running(command, directory / f"{command[0]}.log")))
            wait_until(lambda: has_started(until), lambda: f"no {until}; see the logs in {directory}")

        def stop_server() -> None:
            (server,) = (one for one in servers if api_server[0] in one.args)
            servers.remove(server)
            server.kill()
            server.wait()

        api.stop_server, api.start_server = stop_server, lambda: start(api_server, until=PODS)
        start(etcd, api_server, until="/api/v1/namespaces/default")
        start(until="/healthz")  # the controller manager waits only 10 s for that
        start(controllers, until="/api/v1/namespaces/default/serviceaccounts/default")
        yield api


def _write_credentials(directory: Path, api: Api) -> None:
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    (directory / "accounts.key").write_bytes(
        key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    )
    (directory / "tokens.csv").write_text(f"{api.token},admin,1,system:masters\n")
    server = {"server": f"https://{NODE_ADDRESS}:{PORT}", "certificate-authority": str(api.certificate)}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "test", "user": {"token": api.token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    api.kubeconfig.write_text(json.dumps(kubeconfig))
