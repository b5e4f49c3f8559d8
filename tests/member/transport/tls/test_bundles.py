"""``TLS()`` judges a bundle as gRPC will: members connect with it, or it is refused with the cause."""

import ssl
import time
from collections import Counter
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address, ip_network

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from structlog.testing import capture_logs

import rapid
from rapid._member.transport import resolver
from rapid._member.transport.handshake import handshake_problem, is_tls_mismatch
from rapid._member.transport.tls import certificates
from rapid._member.transport.tls.credentials import DAY, Credentials
from tests.member.transport.test_transport import peer
from tests.support.library_loop import on_library_loop
from tests.support.waiting import until

KEYS = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("root", "other", "middle", "member")}
ADDRESS, NAME = x509.IPAddress(ip_address("127.0.0.1")), x509.DNSName("node.example")
ON_ADDRESSES = x509.NameConstraints([x509.IPAddress(ip_network("127.0.0.0/8"))], None)
ON_NAMES = x509.NameConstraints([x509.DNSName("example")], None)


def issue(subject, issuer, *extensions, days=30.0, key=None):
    """Return a certificate of 90 days that ends in so many. All but key identifiers are critical."""
    names = [x509.Name.from_rfc4514_string(f"CN={name}") for name in (issuer, subject)]
    end = datetime.now(UTC) + timedelta(days=days)
    builder = x509.CertificateBuilder(*names, KEYS[key or subject].public_key(), x509.random_serial_number())
    builder = builder.not_valid_before(end - timedelta(days=90)).not_valid_after(end)
    for extension in (x509.BasicConstraints(subject != "member", None), *extensions):
        is_id = isinstance(extension, x509.SubjectKeyIdentifier | x509.AuthorityKeyIdentifier)
        builder = builder.add_extension(extension, critical=not is_id)
    return builder.sign(KEYS[key or issuer], hashes.SHA256()).public_bytes(Encoding.PEM)


def root(*extensions, **options):
    return issue("root", "root", *extensions, **options)


def middle(*extensions, **options):
    return issue("middle", "root", *extensions, **options)


def member(*extensions, issuer="root", names=(ADDRESS, NAME), **options):
    return issue("member", issuer, x509.SubjectAlternativeName(names), *extensions, **options)


def write_files(directory, ca, certificate):
    key = KEYS["member"].private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    contents = {"ca": ca, "certificate": certificate, "key": key}
    for field, content in contents.items():
        (directory / field).write_bytes(content)
    return {field: directory / field for field in contents}


async def connects(tls):
    async with peer(tls=tls) as a, peer(tls=tls) as b:
        a.say(b.me)
        await until(lambda: b.messages or a.failures)
        return bool(b.messages)


def misencode(pem, right, wrong):
    """Break a rule of the standard. Nobody verifies the signature of a root."""
    der = ssl.PEM_cert_to_DER_cert(pem.decode())
    assert bytes.fromhex(right) in der
    return ssl.DER_cert_to_PEM_cert(der.replace(bytes.fromhex(right), bytes.fromhex(wrong))).encode()


BELOW = member(issuer="middle")
REKEYED = root(x509.SubjectKeyIdentifier(b"old"), days=-1) + root(
    x509.SubjectKeyIdentifier(b"new"), key="other"
)
BY_OLD_KEY = x509.AuthorityKeyIdentifier(b"old", None, None)
WORKING = {
    "expired copy first": (root(days=-1) + root(), member()),
    "expired copy last": (root() + root(days=-1), member()),
    "future copies": (root(days=100) + root() + root(days=100), member()),
    "expired namesakes": (root(days=-1, key="other") + root() + root(days=-1, key="other"), member()),
    "expired intermediate in ca": (root() + middle(days=-1) + middle(), BELOW),
    "expired intermediate in the chain": (root(), BELOW + middle(days=-1) + middle()),
    "intermediate renewed only in the chain": (root() + middle(days=-1), BELOW + middle()),
    "a default that is spelled out": (misencode(root(), "551d130101ff", "551d13010100"), member()),
    "a name that cryptography rejects": (root() + misencode(middle(), "0c066d69", "13066d5f"), member()),
    "constraints on names": (root(ON_NAMES), member()),
    "constraints on addresses, only names": (root(ON_ADDRESSES), member(names=[NAME])),
    "constraints above the trusted authority": (middle(), BELOW + middle() + root(ON_ADDRESSES)),
    "critical extension of the root": (root(x509.OCSPNoCheck()), member()),
}
REFUSED = {
    "constraints on addresses": (root(ON_ADDRESSES), member(), "ca", "name constraints on IP"),
    "constraints of an intermediate": (root(), BELOW + middle(ON_ADDRESSES), "certificate", "name constr"),
    "constraints of a second trusted one": (middle() + root(ON_ADDRESSES), BELOW, "ca", "name constraints"),
    "critical extension": (root(), member(x509.OCSPNoCheck()), "certificate", "OCSPNoCheck"),
    "expired authority": (root(days=-1), member(), "certificate", "an authority's certificate has expired"),
    "expired root above": (middle() + root(days=-1), BELOW, "certificate", "an authority's certificate has"),
    "expired beside a namesake": (REKEYED, member(BY_OLD_KEY), "certificate", "certificate has expired"),
    "constraints in ca": (root() + middle(ON_ADDRESSES), BELOW, "ca", "name constraints"),
    "expired member": (root(), member(days=-1), "certificate", ": certificate has expired"),
}


@pytest.mark.parametrize("case", WORKING)
@on_library_loop
async def test_members_connect(tmp_path, case):
    assert await connects(rapid.TLS(**write_files(tmp_path, *WORKING[case]), server_name="node.example"))


@pytest.mark.parametrize("case", REFUSED)
@on_library_loop
async def test_only_what_cannot_work_is_refused(tmp_path, monkeypatch, case):
    ca, certificate, field, cause = REFUSED[case]
    files = write_files(tmp_path, ca, certificate)
    with pytest.raises(rapid.TLSError, match=cause) as raised:
        rapid.TLS(**files)
    assert raised.value.field == field
    assert str(files[field]) in str(raised.value)
    monkeypatch.setattr(certificates, "names_in", lambda *_: (True, [], ["127.0.0.1"]))
    assert not await connects(rapid.TLS(**files))


@on_library_loop
async def test_a_chain_that_only_openssl_can_read_works_with_a_warning(tmp_path, monkeypatch):
    monkeypatch.setattr(x509, "load_der_x509_certificate", lambda _: int("unreadable"))
    with capture_logs() as logs:
        tls = rapid.TLS(**write_files(tmp_path, root(), member()))
    assert {entry["event"] for entry in logs} == {"a certificate's expiry is unknown"}
    assert await connects(tls)


def test_a_key_that_may_not_sign_is_refused(tmp_path):
    only_agreement = x509.KeyUsage(*(number == 4 for number in range(9)))
    with pytest.raises(rapid.TLSError, match="digitalSignature"):
        rapid.TLS(**write_files(tmp_path, root(), member(only_agreement)))


@pytest.mark.parametrize(("key", "warnings"), [("other", 1), ("root", 0)])
def test_two_keys_under_one_name_get_a_warning(tmp_path, key, warnings):
    files = write_files(tmp_path, root() + root(key=key), member())
    with capture_logs() as logs:
        rapid.TLS(**files)
    assert [entry["path"] for entry in logs] == [str(files["ca"])] * warnings


def test_a_copy_that_expires_while_the_member_runs_is_dropped_without_a_warning(tmp_path, monkeypatch):
    old, new, later = root(days=1), root(days=60), time.time() + 2 * DAY
    credentials = Credentials(rapid.TLS(**write_files(tmp_path, old + new, member())), stats := Counter())
    credentials.check_expiry()
    given = []
    monkeypatch.setattr("grpc.ssl_channel_credentials", lambda ca, *_: given.append(ca))
    credentials.channel()
    monkeypatch.setattr(time, "time", lambda: later)
    credentials.channel()
    credentials.channel()
    assert [ca.strip() for ca in given] == [new.strip()]
    assert stats == {"certificates_reloaded": 1}


@pytest.mark.parametrize("why", ["certificate has expired", "unsupported name constraint type", ""])
def test_a_failed_handshake_does_not_blame_the_peers_certificate_alone(why):
    reason = handshake_problem(f"CERTIFICATE_VERIFY_FAILED{why and f': {why}: OK'}", secure=True)
    assert is_tls_mismatch(reason)
    assert "authorit" in reason.text
    assert why in reason.text


@pytest.mark.parametrize(
    ("advertised", "options"),
    [("node.example.", {"verify_address": True}), ("127.0.0.1", {"server_name": "node.example."})],
)
async def test_a_name_with_a_trailing_dot_matches_its_certificate(tmp_path, monkeypatch, advertised, options):
    look_up = resolver.getaddrinfo
    monkeypatch.setattr(resolver, "getaddrinfo", lambda host, port: look_up("127.0.0.1", port))
    tls = rapid.TLS(**write_files(tmp_path, root(), member(names=[NAME])), **options)
    options = {"advertise": f"{advertised}:0", "tls": tls, "settings": rapid.Settings.local()}
    async with (
        rapid.Cluster("127.0.0.1:0", **options) as first,
        rapid.Cluster("127.0.0.1:0", seeds=[first.endpoint], **options) as second,
    ):
        assert (second.view.size, first.endpoint.host) == (2, advertised)
