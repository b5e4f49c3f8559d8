"""The certificates that a secret gives are those that cryptography's own builder writes."""

import hashlib
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID

from rapid._member.transport.tls.derivation import derive_certificates
from tests.support.processes import run_python

SECRET = "9f3c71e08ab4d25c6e1f70b39a48cd52e7061bf9843a5dc2079e6b1f48d3a5c0"
NAME = "CN=rapid bf0a3a85cff72ff717d6aa16a7a99814"


def build(like, member=None):
    """Return the certificate of the authority or of a member's key, with the serial number of ``like``."""
    seed = hashlib.scrypt(SECRET.encode(), salt=b"rapid-membership authority 1", n=2**14, r=8, p=1, dklen=32)
    authority = Ed25519PrivateKey.from_private_bytes(seed)
    key = member or authority.public_key()
    builder = x509.CertificateBuilder(
        issuer_name=x509.Name.from_rfc4514_string(NAME),
        subject_name=x509.Name.from_rfc4514_string("CN=rapid.internal" if member else NAME),
        public_key=key,
        serial_number=x509.load_pem_x509_certificate(like).serial_number,
        not_valid_before=datetime(1970, 1, 1, tzinfo=UTC),
        not_valid_after=datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC),
    )
    extensions = [
        (x509.BasicConstraints(ca=not member, path_length=None if member else 0), True),
        (x509.KeyUsage(bool(member), False, False, False, False, not member, False, False, False), True),
        (x509.SubjectKeyIdentifier.from_public_key(key), False),
        (x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.public_key()), False),
    ]
    if member:
        usages = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
        extensions += [
            (usages, False),
            (x509.SubjectAlternativeName([x509.DNSName("rapid.internal")]), False),
        ]
    for extension, is_critical in extensions:
        builder = builder.add_extension(extension, is_critical)
    return builder.sign(authority, None).public_bytes(Encoding.PEM)


# the public keys of 379 and 43 have a coordinate that begins with a zero byte
@pytest.mark.parametrize("scalar", [None, 379, 43])
def test_the_bytes_are_those_of_cryptography(scalar, monkeypatch):
    if scalar:
        monkeypatch.setattr(ec, "generate_private_key", lambda curve: ec.derive_private_key(scalar, curve))
    authority, certificate, key = derive_certificates([SECRET.encode()])
    loaded = load_pem_private_key(key, None)
    assert key == loaded.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    assert authority == build(authority)
    assert certificate == build(certificate, loaded.public_key())


FIRST_USE = f"""
import sys, threading, rapid
{{}}
tls = rapid.TLS.from_secret({SECRET!r})
assert threading.active_count() == 1 and "grpc" not in sys.modules
print("google.protobuf" in sys.modules, tls.material.ca.decode())
"""
NO_THREADS = "def refuse(_): raise RuntimeError\nthreading.Thread.start = refuse"


@pytest.mark.parametrize(("setup", "overlaps"), [("", True), (NO_THREADS, False)], ids=["threads", "none"])
def test_the_first_derivation_overlaps_with_an_import_and_leaves_no_thread(setup, overlaps):
    imported, authority = run_python("-c", FIRST_USE.format(setup)).stdout.split(maxsplit=1)
    assert imported == str(overlaps)
    assert x509.load_pem_x509_certificate(authority.encode()).subject.rfc4514_string() == NAME
