"""Derives certificates from shared secrets, in memory only.

All these certificates have the same few fields, so this module writes their DER itself (RFC 5280): importing
``cryptography.x509`` would take a tenth of a member's start. A test compares the bytes with that module's.
"""

import os
import sys
from base64 import encodebytes
from collections.abc import Sequence
from concurrent.futures import Future
from importlib import import_module

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from rapid._base.concurrency.futures import settle, uncancellable_future
from rapid._base.concurrency.threads import start_thread
from rapid._member.transport.tls.secret import SERVER_NAME

_WIRE_FORMAT = "rapid.proto.frames"
"""A module that every process with a certificate needs. Unlike gRPC, its import has no side effects."""

_INTEGER, _BITS, _OCTETS, _OID, _UTF8, _SEQUENCE, _SET = 0x02, 0x03, 0x04, 0x06, 0x0C, 0x30, 0x31
_UTC_TIME, _GENERALIZED_TIME, _KEY_ID, _DNS_NAME, _EXPLICIT = 0x17, 0x18, 0x80, 0x82, 0xA0
_TRUE, _ZERO = b"\x01\x01\xff", b"\x02\x01\x00"


def _der(tag: int, *parts: bytes) -> bytes:
    """Encode one value: its tag, its length and its contents."""
    size = len(contents := b"".join(parts))
    length = [size] if size < 0x80 else [0x81, size] if size < 0x100 else [0x82, *size.to_bytes(2)]
    return bytes([tag, *length]) + contents


def _oid(encoded: str) -> bytes:
    return _der(_OID, bytes.fromhex(encoded))


_COMMON_NAME, _SERVER_AUTH, _CLIENT_AUTH = map(_oid, ("550403", "2b06010505070301", "2b06010505070302"))
_BASIC_CONSTRAINTS, _KEY_USAGE, _EXTENDED_KEY_USAGE = map(_oid, ("551d13", "551d0f", "551d25"))
_SUBJECT_KEY_ID, _AUTHORITY_KEY_ID, _ALTERNATIVE_NAMES = map(_oid, ("551d0e", "551d23", "551d11"))
_SIGNS_CERTIFICATES, _SIGNS_DATA = _der(_BITS, b"\x02\x04"), _der(_BITS, b"\x07\x80")
_ED25519 = _der(_SEQUENCE, _oid("2b6570"))
_P256 = _der(_SEQUENCE, _oid("2a8648ce3d0201"), _oid("2a8648ce3d030107"))
# an expiry would protect nothing, since the secret issues new certificates; and no clock has to be right
_FOR_EVER = _der(_SEQUENCE, _der(_UTC_TIME, b"700101000000Z"), _der(_GENERALIZED_TIME, b"99991231235959Z"))


def derive_certificates(secrets: Sequence[bytes]) -> tuple[bytes, bytes, bytes]:
    """Return, in PEM, an authority for each secret, a new certificate from the first one, and its key."""
    authorities = _derive_while_importing(secrets)
    # gRPC verifies signatures of Ed25519, but completes no handshake with such a key
    key = ec.generate_private_key(ec.SECP256R1()).private_numbers()
    point = b"\x04" + key.public_numbers.x.to_bytes(32) + key.public_numbers.y.to_bytes(32)
    return (
        b"".join(map(_issue_authority, authorities)),
        _issue_member(authorities[0], point),
        _encode_key(key.private_value, point),
    )


def _derive_authorities(secrets: Sequence[bytes]) -> list[Ed25519PrivateKey]:
    # Members of all releases must derive the same authority: never change these parameters or its name.
    # scrypt slows the guessing of a poor secret, which anyone who has seen a certificate can do offline.
    seeds = [Scrypt(b"rapid-membership authority 1", 32, n=2**14, r=8, p=1).derive(each) for each in secrets]
    return list(map(Ed25519PrivateKey.from_private_bytes, seeds))


def _derive_while_importing(secrets: Sequence[bytes]) -> list[Ed25519PrivateKey]:
    """Derive the authorities, and import the wire format meanwhile, because scrypt releases the GIL.

    No thread outlasts the call, so the caller may fork.
    """
    if _WIRE_FORMAT in sys.modules:
        return _derive_authorities(secrets)
    derived: Future[list[Ed25519PrivateKey]] = uncancellable_future()
    try:
        thread = start_thread(lambda: settle(derived, lambda: _derive_authorities(secrets)), "rapid scrypt")
    except RuntimeError:  # the member's start explains the lack of threads
        return _derive_authorities(secrets)
    try:
        import_module(_WIRE_FORMAT)
    finally:
        thread.join()
    return derived.result()


def _issue_authority(authority: Ed25519PrivateKey) -> bytes:
    key = authority.public_key().public_bytes_raw()
    return _sign(
        authority,
        _name_authority(key),
        _der(_SEQUENCE, _ED25519, _der(_BITS, b"\0", key)),
        _extension(_BASIC_CONSTRAINTS, _der(_SEQUENCE, _TRUE, _ZERO), is_critical=True),
        _extension(_KEY_USAGE, _SIGNS_CERTIFICATES, is_critical=True),
        _identify_keys(key, authority),
    )


def _issue_member(authority: Ed25519PrivateKey, point: bytes) -> bytes:
    return _sign(
        authority,
        _name(SERVER_NAME),
        _der(_SEQUENCE, _P256, _der(_BITS, b"\0", point)),
        _extension(_BASIC_CONSTRAINTS, _der(_SEQUENCE), is_critical=True),
        _extension(_KEY_USAGE, _SIGNS_DATA, is_critical=True),
        _identify_keys(point, authority),
        _extension(_EXTENDED_KEY_USAGE, _der(_SEQUENCE, _SERVER_AUTH, _CLIENT_AUTH)),
        _extension(_ALTERNATIVE_NAMES, _der(_SEQUENCE, _der(_DNS_NAME, SERVER_NAME.encode()))),
    )


def _sign(authority: Ed25519PrivateKey, subject: bytes, public_key: bytes, *extensions: bytes) -> bytes:
    """Return a certificate in PEM."""
    certificate = _der(
        _SEQUENCE,
        _der(_EXPLICIT + 0, _der(_INTEGER, b"\x02")),  # version 3
        _der(_INTEGER, b"\x01", os.urandom(19)),  # the serial number; its first byte makes it positive
        _ED25519,
        _name_authority(authority.public_key().public_bytes_raw()),
        _FOR_EVER,
        subject,
        public_key,
        _der(_EXPLICIT + 3, _der(_SEQUENCE, *extensions)),
    )
    signature = _der(_BITS, b"\0", authority.sign(certificate))
    return _pem(b"CERTIFICATE", _der(_SEQUENCE, certificate, _ED25519, signature))


def _encode_key(scalar: int, point: bytes) -> bytes:
    """Return a private key of P-256 in PEM, as PKCS #8 (RFC 5208 and RFC 5915)."""
    public = _der(_EXPLICIT + 1, _der(_BITS, b"\0", point))
    key = _der(_SEQUENCE, _der(_INTEGER, b"\x01"), _der(_OCTETS, scalar.to_bytes(32)), public)
    return _pem(b"PRIVATE KEY", _der(_SEQUENCE, _ZERO, _P256, _der(_OCTETS, key)))


def _name_authority(key: bytes) -> bytes:
    # verifiers find an authority by its name, so those of two secrets need different ones
    return _name(f"rapid {_digest(hashes.SHA256(), key).hex()[:32]}")


def _name(common_name: str) -> bytes:
    return _der(_SEQUENCE, _der(_SET, _der(_SEQUENCE, _COMMON_NAME, _der(_UTF8, common_name.encode()))))


def _identify_keys(key: bytes, authority: Ed25519PrivateKey) -> bytes:
    """Return the extensions that identify the key and its issuer. Strict verifiers need both."""
    own, issuers = (_digest(hashes.SHA1(), one) for one in (key, authority.public_key().public_bytes_raw()))
    subject = _extension(_SUBJECT_KEY_ID, _der(_OCTETS, own))
    return subject + _extension(_AUTHORITY_KEY_ID, _der(_SEQUENCE, _der(_KEY_ID, issuers)))


def _extension(oid: bytes, value: bytes, *, is_critical: bool = False) -> bytes:
    return _der(_SEQUENCE, oid, _TRUE if is_critical else b"", _der(_OCTETS, value))


def _digest(algorithm: hashes.HashAlgorithm, data: bytes) -> bytes:
    digest = hashes.Hash(algorithm)
    digest.update(data)
    return digest.finalize()


def _pem(label: bytes, der: bytes) -> bytes:
    lines = b"".join(encodebytes(der[at : at + 48]) for at in range(0, len(der), 48))
    return b"-----BEGIN %b-----\n%b-----END %b-----\n" % (label, lines, label)
