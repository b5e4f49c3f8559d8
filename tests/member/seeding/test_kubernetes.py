"""``discovery.kubernetes`` against a scripted HTTPS server. ``make kubernetes`` uses the real one."""

import asyncio
import json
import logging
import ssl
import threading
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_address
from urllib.parse import parse_qsl, urlsplit

import httpx2
import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

import rapid
from rapid import discovery
from rapid._member.seeding.kubernetes import api
from rapid._member.seeding.witness import find_platform
from rapid._tools.agent.agent_config import configured

EXITED = {"terminated": {"exitCode": 1}}
ME = rapid.Endpoint("10.0.0.1", 7400)


class Server(ThreadingHTTPServer):
    """Serves one pod on each page. ``errors`` are the next responses, where None is a normal one."""

    def __init__(self, account):
        super().__init__(("127.0.0.1", 0), Handler)
        self.account, self.pods, self.errors, self.requests = account, [pod()], [], []
        self.selected = {}
        """The pods of the selectors that do not match all."""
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
            pods = server.selected.get(query.get("labelSelector"), server.pods)
            more = {"continue": str(end)} if end < len(pods) else {}
            self.respond(200, {"metadata": more, "items": pods[end - 1 : end]})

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
    unfinished = "status.phase!=Failed,status.phase!=Succeeded"
    assert server.requests == [(path, {"labelSelector": sent, "fieldSelector": unfinished, "limit": "500"})]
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


def issue(subject, key, issuer, issuer_key, *extensions):
    """Return a certificate without key identifiers, as older clusters have them."""
    now, day, name = datetime.now(UTC), timedelta(1), x509.Name.from_rfc4514_string
    builder = x509.CertificateBuilder(name(issuer), name(subject), key.public_key(), 1, now - day, now + day)
    for extension in extensions:
        builder = builder.add_extension(extension, False)
    return builder.sign(issuer_key, hashes.SHA256()).public_bytes(Encoding.PEM)


@pytest.mark.parametrize(
    ("kind", "complaint"),
    [("old", None), ("intermediate", None), ("short", None), ("foreign", "VERIFY"), ("misnamed", "mismatch")],
)
async def test_the_authorities_of_kubectl_are_accepted_and_no_others(server, monkeypatch, kind, complaint):
    def as_since_3_13(*arguments, create=ssl.create_default_context, **options):
        context = create(*arguments, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", as_since_3_13)
    other, own, key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(3))
    own = rsa.generate_private_key(65537, 1024) if kind == "short" else own
    issuer = ("CN=root", other) if kind == "intermediate" else ("CN=ca", own)
    (server.account / "ca.crt").write_bytes(issue("CN=ca", own, *issuer, x509.BasicConstraints(True, None)))
    address = x509.IPAddress(ip_address("127.0.0.2" if kind == "misnamed" else "127.0.0.1"))
    signer = other if kind == "foreign" else own
    certificate = issue("CN=api", key, "CN=ca", signer, x509.SubjectAlternativeName([address]))
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    (server.account / "server.pem").write_bytes(certificate + private)
    server.context.load_cert_chain(server.account / "server.pem")
    with pytest.raises(ConnectionError, match=complaint) if complaint else nullcontext():
        assert await listed(server.provider()) == "10.0.0.1:7400"


@pytest.mark.parametrize("signers", [(0, 1, 2, 0), (2, 3, 1)])
async def test_each_authority_of_a_bundle_is_accepted_although_all_have_one_name(server, signers):
    key, *keys = (ec.generate_private_key(ec.SECP256R1()) for _ in range(5))
    bundle = [issue("CN=ca", one, "CN=ca", one, x509.BasicConstraints(True, None)) for one in keys[:3]]
    (server.account / "ca.crt").write_bytes(b"".join(bundle))
    names = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    provider = server.provider()
    for signer in signers:
        certificate = issue("CN=api", key, "CN=ca", keys[signer], names)
        (server.account / "server.pem").write_bytes(certificate + private)
        server.context.load_cert_chain(server.account / "server.pem")
        with nullcontext() if signer < len(bundle) else pytest.raises(ConnectionError, match="VERIFY"):
            assert await listed(provider) == "10.0.0.1:7400"


async def test_a_witness_chooses_the_timeout(server, monkeypatch):
    timeouts, send = [], httpx2.HTTPTransport.handle_request

    def record(self, request):
        timeouts.append(request.extensions["timeout"]["read"])
        return send(self, request)

    monkeypatch.setattr(httpx2.HTTPTransport, "handle_request", record)
    await find_platform(server.provider()).describe(ME, 170)
    assert timeouts == [170]


async def test_the_details_have_the_own_revision_and_the_pods_that_may_have_crashed(server):
    running = {"running": {}}
    finished = {"initContainerStatuses": containers(migration=EXITED)["containerStatuses"]}
    server.pods = [
        pod(
            "10.0.0.2", {"uid": "other", "resourceVersion": "8"}, (), **containers(shop=EXITED, proxy=running)
        ),
        pod("10.0.0.1", {"uid": "own", "resourceVersion": "7"}, (), **containers(shop=running), **finished),
        pod("10.0.0.3", **containers(shop=running, proxy=EXITED)),
    ]
    found, details = await find_platform(server.provider()).describe(ME, 60)
    assert (len(found), details.revision, details.crashed) == (3, "own 7", {rapid.Endpoint("10.0.0.2", 7400)})


def released(host, year, container="shop", image="example.org:5000/shop:1", owner="shop"):
    owners = [
        {"apiVersion": "", "kind": "ReplicaSet", "name": f"{owner}-{year}", "uid": "", "controller": True}
    ]
    metadata = {"ownerReferences": owners, "labels": {"pod-template-hash": str(year)}}
    made = pod(host, {**metadata, "creationTimestamp": f"{year}-01-01T00:00:00Z"})
    made["spec"]["containers"][0] |= {"name": container, "image": image}
    return made


@pytest.mark.parametrize("page", [500, 3], ids=["the namespace", "too many pods"])
async def test_siblings_have_the_same_owner_container_or_image(server, monkeypatch, page):
    monkeypatch.setattr(api, "PAGE", page)
    selector = "app in (shop, store),slot=2"
    server.selected = {selector: [released("10.0.0.1", 2010), released("10.0.0.2", 2010)]}
    server.pods = [
        *server.selected[selector],
        released("10.0.0.3", 2009, "renamed", "renamed"),
        released("10.0.0.4", 2011, "green", "example.org:5000/shop:2@sha256:0", "green"),
        released("10.0.0.5", 2009, image="other", owner="other"),
        released("10.0.0.6", 2009, "mail", "example.org:5000/mail:1", "mail"),
    ]
    found = await find_platform(server.provider(selector)).find_siblings(ME, 60)
    assert [(one.address.host, one.is_older, one.has_same_owner) for one in found] == [
        ("10.0.0.3", True, True),
        ("10.0.0.4", False, False),
        ("10.0.0.5", True, False),
    ]
    terms = {"app in (shop, store)", "slot=2"} if page == 3 else set()
    assert {query.get("labelSelector") for _, query in server.requests} == {None, selector, *terms}


@pytest.mark.parametrize("container", ["shop", "head"])
@pytest.mark.parametrize(
    ("kind", "replicates"), [("StatefulSet", True), ("RayCluster", False), ("Node", False)]
)
async def test_the_pods_of_an_operator_are_probed_but_not_waited_for(server, container, kind, replicates):
    server.pods = [released("10.0.0.1", 2010), released("10.0.0.2", 2009, container, container)]
    server.selected = {"app=shop": server.pods[:1]}
    for one in server.pods:
        one["metadata"]["ownerReferences"][0] |= {"kind": kind, "name": "shop"}
    (found,) = await find_platform(server.provider()).find_siblings(ME, 60)
    assert found.has_same_owner is replicates


@pytest.mark.parametrize(
    ("term", "is_risky"),
    [(it, True) for it in ("app.kubernetes.io/version=2", "pod-template-hash==a", "version in (2)")]
    + [(it, False) for it in ("version", "version!=1", "version in (1,2)", "app=canary", "a=conversion")],
)
def test_a_label_of_one_release_is_refused(server, term, is_risky):
    server.provider(f"app=shop, {term}", search_namespace=False)
    with pytest.raises(rapid.SettingsError, match="leave it out") if is_risky else nullcontext():
        server.provider(f"app=shop, {term}")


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
    + [("namespace", it) for it in ("", "a/b", 1)]
    + [("search_namespace", it) for it in ("false", None)],
)
def test_a_bad_argument_is_refused(server, name, value):
    with pytest.raises(rapid.SettingsError, match=name):
        server.provider(**{name: value})


@pytest.mark.parametrize("wrap", [lambda provider: provider, discovery.witness], ids=["seeds", "witness"])
async def test_members_find_each_other(server, wrap):
    members = [
        rapid.Cluster("127.0.0.1:0", seeds=wrap(server.provider(port="rapid")), bootstrap_expect=1)
        for _ in range(2)
    ]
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


@pytest.mark.parametrize(("given", "searches"), [({}, True), ({"search_namespace": False}, False)])
def test_an_agent_can_omit_the_search(given, searches):
    given = {"listen": "127.0.0.1:7400", "seed_kubernetes": "a=b", "witness": True, **given}
    assert find_platform(configured(given).cluster()._options.seeds).searches is searches


async def test_the_service_account_may_be_a_relative_path(server, monkeypatch):
    monkeypatch.chdir(server.account.parent)
    provider = discovery.kubernetes("app=shop", 7400, service_account=server.account.name)
    assert list(await provider()) == [ME]
