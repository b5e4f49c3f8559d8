"""A certificate authority in a directory. Needs the package cryptography."""

import os
import re
import secrets
import tempfile
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Self

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from rapid._member.transport.tls.derivation import create_key_usage
from rapid.errors import RapidError

CA_DAYS = 3650
CA = "ca"
_SKEW = timedelta(hours=1)
"""The time by which certificates are backdated, for machines whose clocks are behind."""
_LABEL = r"(?!-)[a-z0-9_-]{1,63}(?<!-)"
_DNS_NAME = re.compile(rf"{_LABEL}(\.{_LABEL})*", re.IGNORECASE | re.ASCII)


class CertificateError(RapidError):
    """A host is invalid, or the authority cannot sign. Nothing was written."""


@dataclass(frozen=True, slots=True)
class IssuedCertificate:
    """The files of a new certificate, which is valid ``until`` this time."""

    ca: Path
    certificate: Path
    key: Path
    until: datetime


def alternative_names(hosts: Sequence[str]) -> list[x509.GeneralName]:
    """Return the hosts as names in a certificate. Raises :class:`CertificateError` for an invalid host."""
    return [_alternative_name(host) for host in dict.fromkeys(hosts)]


class CertificateAuthority:
    """Signs the certificates of members. Its own certificate and key are files in a directory."""

    def __init__(
        self, directory: Path, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey
    ) -> None:
        self._directory = directory
        self._certificate = certificate
        self._key = key

    @classmethod
    def found_in(cls, directory: Path) -> Self:
        """Load or create the authority of a directory. Raises :class:`CertificateError` if it is invalid."""
        directory.mkdir(parents=True, exist_ok=True)
        certificate, key = directory / f"{CA}.pem", directory / f"{CA}.key"
        if not certificate.exists() and not key.exists():
            return cls._create(directory)
        try:
            found = x509.load_pem_x509_certificate(certificate.read_bytes())
            signer = load_pem_private_key(key.read_bytes(), password=None)
        except (ValueError, TypeError, OSError) as error:
            raise CertificateError(
                f"cannot use the authority of {certificate} and {key}: {error}; use another directory"
            ) from error
        if not isinstance(signer, ec.EllipticCurvePrivateKey) or signer.public_key() != found.public_key():
            raise CertificateError(f"{key} is not the key of {certificate}; use another directory")
        return cls(directory, found, signer)

    @classmethod
    def _create(cls, directory: Path) -> Self:
        key = ec.generate_private_key(ec.SECP256R1())
        now = datetime.now(UTC)
        name = x509.Name(
            [x509.NameAttribute(NameOID.COMMON_NAME, f"rapid development {secrets.token_hex(4)}")]
        )
        certificate = (
            _begin_certificate(name, name, key, key, now, CA_DAYS)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(create_key_usage(signs=True, revokes=True), critical=True)
            .sign(key, hashes.SHA256())
        )
        _write_pair(directory, CA, certificate, key)
        return cls(directory, certificate, key)

    def certify(self, label: str, names: Iterable[x509.GeneralName], days: int) -> IssuedCertificate:
        """Issue a certificate with a new key for these names, in files named after the label."""
        now = datetime.now(UTC)
        until = now + timedelta(days=days)
        if until > self._certificate.not_valid_after_utc:
            raise CertificateError(
                f"the authority in {self._directory} is valid until"
                f" {self._certificate.not_valid_after_utc:%Y-%m-%d}; use fewer days or another directory"
            )
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, label[:64])])
        certificate = (
            _begin_certificate(name, self._certificate.subject, key, self._key, now, days)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(create_key_usage(signs=False), critical=True)
            .add_extension(
                x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]),
                critical=False,
            )
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .sign(self._key, hashes.SHA256())
        )
        # the prefix keeps a host from replacing the authority's own files
        stem = f"member-{label.replace(':', '_')}"
        paths = _write_pair(self._directory, stem, certificate, key)
        return IssuedCertificate(self._directory / f"{CA}.pem", *paths, until)


def _alternative_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        if len(host) > 253 or not _DNS_NAME.fullmatch(host):
            raise CertificateError(
                f"--host {host!r}: expected an address or a DNS name, without port and brackets, and with"
                " letters other than a to z in their xn-- form"
            ) from None
        return x509.DNSName(host)


def _begin_certificate(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    signer: ec.EllipticCurvePrivateKey,
    now: datetime,
    days: int,
) -> x509.CertificateBuilder:
    """Begin a certificate with both key identifiers, which strict verifiers require."""
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _SKEW)
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False
        )
    )


def _write_pair(
    directory: Path, stem: str, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey
) -> tuple[Path, Path]:
    certificate_path, key_path = directory / f"{stem}.pem", directory / f"{stem}.key"
    secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    _write(key_path, secret, mode=0o600)
    _write(certificate_path, certificate.public_bytes(Encoding.PEM), mode=0o644)
    return certificate_path, key_path


def _write(path: Path, data: bytes, *, mode: int) -> None:
    """Replace the file atomically, because a member may be reading it."""
    # created with mode 0600
    descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
        os.chmod(name, mode)
        os.replace(name, path)
    except BaseException:
        os.unlink(name)
        raise
