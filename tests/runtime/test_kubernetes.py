"""``discovery.kubernetes`` against a scripted HTTPS server. ``make kubernetes`` uses the real one."""

import asyncio
import json
import logging
import ssl
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_address
from urllib.parse import parse_qsl, urlsplit

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

import rapid
from rapid import discovery
from rapid.agent.sources import configured
from rapid.runtime.kubernetes import api

EXITED = {"terminated": {"exitCode": 1}}


class Server(ThreadingHTTPServer):
    """Serves one pod on each page. ``errors`` are the next responses, where None is a normal one."""

    def __init__(self, account):
        super().__init__(("127.0.0.1", 0), Handler)
        self.account, self.pods, self.errors, self.requests = account, [pod()], [], []
        (account / "namespace").write_text("shop")
        self.rotate_token("first")
        self.rotate_certificate()

    def provider(self, selector="app=shop", port=7400, **options):
        return discovery.kubernetes(selector, port, service_account=self.account, **options)

    def rotate_token(self, token):
        self.token = token
        (self.account / "token").write_text(token)

    def rotate_certificate(self):
        key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=api")
        now, day = datetime.now(UTC), timedelta(1)
        builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day)
        names = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
        certificate = builder.add_extension(names, False).sign(key, hashes.SHA256())
        (public := self.account / "ca.crt").write_bytes(certificate.public_bytes(Encoding.PEM))
        private = self.account / "key"
        private.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(public, private)

    def get_request(self):
        connection, address = super().get_request()
        return self.context.wrap_socket(connection, server_side=True), address


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        server, url = self.server, urlsplit(self.path)
        server.requests.append((url.path, query := dict(parse_qsl(url.query))))
        if self.headers["Authorization"] != f"Bearer {server.token}":
            self.respond(401, {"message": "Unauthorized"})
        elif server.errors and (error := server.errors.pop(0)):
            self.respond(*error)
        else:
            end = int(query.get("continue", 0)) + 1
            more = {"continue": str(end)} if end < len(server.pods) else {}
            self.respond(200, {"metadata": more, "items": server.pods[end - 1 : end]})

    def respond(self, status, body, pause=None):
        data = (body if isinstance(body, str) else json.dumps(body)).encode()
        self.send_response_only(status)
        self.send_header("Date", "Wed, 01 Jan 2020 00:00:10 GMT")
        self.send_header("Content-Length", str(len(data)))
        if pause:
            self.send_header("Retry-After", str(pause))
        self.end_headers()
        self.wfile.write(data)


@pytest.fixture(autouse=True)
def server(tmp_path, monkeypatch):
    monkeypatch.setattr(api, "TIMEOUT", 60)
    monkeypatch.setattr(api, "SHORT_PAUSE", 30)
    with Server(tmp_path) as server:
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.server_port))
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


def pod(hosts="10.0.0.1", metadata=(), ports=(("rapid", 7400),), **status):
    declared = [{"name": name, "containerPort": number} for name, number in ports]
    return {
        "metadata": {"name": hosts, **dict(metadata)},
        "spec": {"containers": [{"name": "shop", "ports": declared}, {"name": "proxy"}]},
        "status": {"phase": "Running", "podIPs": [{"ip": host} for host in hosts.split()], **status},
    }


def conditions(ready, containers, reason=None):
    both = (
        {"type": "Ready", "status": ready, "reason": reason},
        {"type": "ContainersReady", "status": containers},
    )
    return {"conditions": both}


def containers(last=None, **states):
    common = {"image": "", "imageID": "", "ready": False, "restartCount": 0, "lastState": last}
    return {"containerStatuses": [{"name": name, "state": it, **common} for name, it in states.items()]}


async def listed(provider):
    return " ".join(map(str, await provider()))


@pytest.mark.parametrize(
    ("fields", "is_listed"),
    [
        ({"hosts": ""}, False),
        ({"phase": "Pending", **containers(shop={"waiting": {}})}, True),
        ({"phase": "Failed"}, False),
        ({"phase": "Succeeded"}, False),
        (conditions("True", "True"), True),
        (conditions("False", "False"), True),
        (conditions("False", "True"), False),
        (conditions("False", "True", "ReadinessGatesNotReady"), True),
        ({"metadata": {"deletionTimestamp": "2020-01-01T00:00:11Z"}}, True),
        ({"metadata": {"deletionTimestamp": "2020-01-01T00:00:09Z"}}, False),
        (containers(shop=EXITED, proxy={"running": {}}), False),
        (containers(EXITED, shop={"waiting": {}}), False),
        (containers(EXITED, shop={"running": {}}, proxy=EXITED), True),
        ({"ports": (), **containers(shop=EXITED, proxy={"running": {}})}, True),
        ({"ports": (), **containers(shop=EXITED, proxy=EXITED)}, False),
    ],
)
async def test_a_pod_is_listed_while_it_may_run(server, fields, is_listed):
    server.pods.append(pod(**{"hosts": "10.0.0.2", **fields}))
    assert await listed(server.provider()) == "10.0.0.1:7400" + " 10.0.0.2:7400" * is_listed


async def test_all_addresses_and_matching_ports_are_listed_from_the_oldest_pod(server):
    server.pods = [
        pod("10.0.0.1", {"creationTimestamp": "2019-01-02T00:00:00Z"}, [("rapid", 1), ("rapid-2", 2)]),
        pod("fd00::2 10.0.0.2", {"creationTimestamp": "2019-01-01T00:00:00Z"}, [("rapid", 3), ("http", 80)]),
    ]
    assert await listed(server.provider(port="rapid*")) == "[fd00::2]:3 10.0.0.2:3 10.0.0.1:1 10.0.0.1:2"


@pytest.mark.parametrize(
    ("selector", "namespace", "sent"),
    [({"a": "b", "c/d": "e"}, None, "a=b,c/d=e"), ("a in (b, c),!d", "other", "a in (b, c),!d")],
)
async def test_a_look_up_is_one_consistent_read_and_logs_nothing(server, caplog, selector, namespace, sent):
    caplog.set_level(logging.INFO)
    await server.provider(selector, namespace=namespace)()
    path = f"/api/v1/namespaces/{namespace or 'shop'}/pods"
    assert server.requests == [(path, {"labelSelector": sent, "limit": "500"})]
    assert not caplog.records


@pytest.mark.parametrize("error", [(410, {"message": "expired"}), (502, "<html>")])
async def test_a_failed_page_fails_the_whole_look_up(server, error):
    provider, server.errors = server.provider(), [None, error]
    server.pods.append(pod("10.0.0.2"))
    with pytest.raises(OSError, match=str(error[0])):
        await provider()
    assert len(await provider()) == 2


async def test_credentials_may_be_rotated(server):
    provider = server.provider()
    before = await provider()
    server.rotate_token("second")
    assert await provider() == before
    server.rotate_certificate()
    with pytest.raises(ConnectionError):
        await provider()
    assert await provider() == before


async def test_throttling_is_obeyed(server, monkeypatch):
    now = [0.0]
    monkeypatch.setattr(api, "clock", lambda: now[0])
    monkeypatch.setattr(api, "sleep", lambda seconds: now.insert(0, now[0] + seconds))
    provider, server.errors = server.provider(), [(429, "Too many", 1), None, (429, "Too many", 50)]
    assert await provider()
    assert now[0] == 1
    for _ in range(3):
        with pytest.raises(OSError, match="429|pause"):
            await provider()
    assert len(server.requests) == 3
    now[0] += 50
    assert await provider()


async def test_a_refusal_prints_the_role(server):
    server.errors = [(403, {"message": 'User "system:serviceaccount:shop:web" cannot list resource'})]
    with pytest.raises(PermissionError) as refusal:
        await server.provider(namespace="123")()
    role, binding = yaml.safe_load_all(str(refusal.value).partition("\n")[2])
    assert (role["metadata"]["namespace"], role["rules"][0]["verbs"]) == ("123", ["list"])
    assert binding["subjects"] == [{"kind": "ServiceAccount", "name": "web", "namespace": "shop"}]


async def test_a_refusal_gives_commands_that_survive_the_escaping_of_a_log(server):
    server.errors = [(403, {"message": 'User "system:serviceaccount:shop:web" cannot list resource'})]
    with pytest.raises(PermissionError) as refusal:
        await server.provider(namespace="123")()
    role, binding = map(str.split, json.dumps(str(refusal.value)).split("`")[1].split(";"))
    assert {"role", "--namespace=123", "--verb=list", "--resource=pods"} < set(role)
    assert {"rolebinding", "--namespace=123", f"--role={role[3]}", "--serviceaccount=shop:web"} < set(binding)


async def test_a_missing_account_and_a_wrong_port_are_named(server):
    with pytest.raises(OSError, match="'gossip'"):
        await server.provider(port="gossip")()
    (server.account / "token").unlink()
    with pytest.raises(FileNotFoundError, match="automountServiceAccountToken"):
        await server.provider()()


@pytest.mark.parametrize(
    ("name", "value"),
    [("selector", it) for it in ("", " ", {}, None, {"a": 1}, ["a=b"])]
    + [("port", it) for it in (0, "70000", "", None, True)]
    + [("namespace", it) for it in ("", "a/b", 1)],
)
def test_a_bad_argument_is_refused(server, name, value):
    with pytest.raises(rapid.SettingsError, match=name):
        server.provider(**{name: value})


@pytest.mark.parametrize("wrap", [lambda provider: provider, discovery.witness], ids=["seeds", "witness"])
async def test_members_find_each_other(server, wrap):
    members = [rapid.Cluster("127.0.0.1:0", seeds=wrap(server.provider(port="rapid"))) for _ in range(2)]
    try:
        for member in members:
            await member.bind()
        server.pods = [pod("127.0.0.1", ports=[("rapid", member.endpoint.port)]) for member in members]
        await asyncio.gather(*(member.start() for member in members))
        await members[0].wait_for(predicate=lambda view: view.size == 2)
    finally:
        await asyncio.gather(*(member.close() for member in members))


def test_an_agent_takes_a_selector_and_a_wait():
    given = {"listen": "127.0.0.1:7400", "seed_kubernetes": "a=b,c=d", "witness": True, "witness_wait": "2m"}
    options = configured(given).cluster()._options
    assert (options.witness_wait, options.witness_is_current) == (120, True)
    for change, field in [({"witness": False}, "witness_wait"), ({"listen": "127.0.0.1:0"}, "listen")]:
        with pytest.raises(rapid.SettingsError, match=field):
            configured(given | change).cluster()
