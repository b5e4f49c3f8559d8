"""Derives certificates from shared secrets, in memory only."""

import hashlib
from collections.abc import Sequence
from concurrent.futures import Future
from contextvars import Context
from datetime import UTC, datetime
from importlib import import_module

from cryptography.hazmat.primitives.kdf.scrypt import Scrypt
lazy from cryptography import x509
lazy from cryptography.hazmat.primitives import serialization
lazy from cryptography.hazmat.primitives.asymmetric import ec, ed25519
lazy from cryptography.x509 import KeyUsage
lazy from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from rapid._base.concurrency.futures import settle, uncancellable_future
from rapid._base.concurrency.threads import start_thread
from rapid._member.transport.tls.secret import SERVER_NAME


def derive_certificates(secrets: Sequence[bytes]) -> tuple[bytes, bytes, bytes]:
    """Return, in PEM, an authority for each secret, a new certificate from the first one, and its key."""
    seeds = Context().run(_stretch_while_importing, secrets)  # outside virtual time, which refuses threads
    authorities = [ed25519.Ed25519PrivateKey.from_private_bytes(seed) for seed in seeds]
    # gRPC verifies signatures of Ed25519, but completes no handshake with such a key
    key = ec.generate_private_key(ec.SECP256R1())
    return (
        b"".join(_issue(authority, None) for authority in authorities),
        _issue(authorities[0], key.public_key()),
        key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        ),
    )


def _stretch(secrets: Sequence[bytes]) -> list[bytes]:
    # Members of all releases must derive the same authority: never change these parameters or its name.
    # scrypt slows the guessing of a poor secret, which anyone who has seen a certificate can do offline.
    return [Scrypt(b"rapid-membership authority 1", 32, n=2**14, r=8, p=1).derive(each) for each in secrets]


def _stretch_while_importing(secrets: Sequence[bytes]) -> list[bytes]:
    """Run scrypt, which releases the GIL, during a slow import. Its thread ends, so the caller may fork."""
    seeds: Future[list[bytes]] = uncancellable_future()
    try:
        thread = start_thread(lambda: settle(seeds, lambda: _stretch(secrets)), "rapid scrypt")
    except RuntimeError:  # the member's start explains the lack of threads
        return _stretch(secrets)
    try:
        import_module("cryptography.x509")
    finally:
        thread.join()
    return seeds.result()


def create_key_usage(*, signs: bool, revokes: bool = False) -> KeyUsage:
    """Return the key usage of an authority, which ``signs`` certificates, or else that of a member."""
    return KeyUsage(
        digital_signature=not signs,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs,
        crl_sign=revokes,
        encipher_only=False,
        decipher_only=False,
    )


def _issue(authority: ed25519.Ed25519PrivateKey, member: ec.EllipticCurvePublicKey | None) -> bytes:
    """Return the certificate of a member's key, or that of the authority itself."""
    # verifiers find an authority by its name, so those of two secrets need different ones
    issuer = f"rapid {hashlib.sha256(authority.public_key().public_bytes_raw()).hexdigest()[:32]}"
    builder = x509.CertificateBuilder(
        issuer_name=x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, issuer)]),
        subject_name=x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, SERVER_NAME if member else issuer)]),
        public_key=member or authority.public_key(),
        serial_number=x509.random_serial_number(),
        # an expiry would protect nothing, since the secret issues new ones; and no clock has to be right
        not_valid_before=datetime(1970, 1, 1, tzinfo=UTC),
        not_valid_after=datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC),
    ).add_extension(x509.BasicConstraints(ca=not member, path_length=None if member else 0), critical=True)
    # strict verifiers require these three
    builder = (
        builder.add_extension(create_key_usage(signs=not member), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(member or authority.public_key()), False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.public_key()), False)
    )
    if member:
        usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(SERVER_NAME)]), False)
    return builder.sign(authority, None).public_bytes(serialization.Encoding.PEM)
