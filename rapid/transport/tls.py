"""The certificates of members, in files, and the names in them."""

from __future__ import annotations

import codecs
import os
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address

from rapid.arguments import is_misread_as_flag
from rapid.errors import WITHOUT_SSL, TLSError

Name = str | IPv4Address | IPv6Address
"""A subject alternative name. An address that is written as a DNS name does not count as one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TLS:
    """Encryption and authentication between members, from PEM files: ``Cluster(..., tls=TLS(...))``.

    The certificate must name the host of the endpoint that the others reach this member by, and be valid for
    a server and, with ``mutual``, for a client. The files are checked whenever a connection is made, and read
    again when one has changed. New files that do not fit together are logged and counted, and the last valid
    ones stay in use.

    Raises:
        TLSError: An option is not valid, or the files do not fit together. The error names the field.
    """

    ca: str | os.PathLike[str]
    """The file of the authorities' certificates, one of which must have issued each peer's."""
    certificate: str | os.PathLike[str]
    """The file of this member's certificate, followed by any intermediate ones."""
    key: str | os.PathLike[str]
    """The file of its private key, not encrypted."""
    mutual: bool = True
    """Whether a peer that connects needs a certificate too. Without it, any process may join and send
    alerts."""
    verify_address: bool = False
    """Whether a peer's certificate must name the host of the endpoint that the peer claims. Without it, one
    member can send messages in the name of another."""
    server_name: str | None = None
    """The one name that every member's certificate has; it is checked in place of the host that was
    dialled."""

    def __post_init__(self) -> None:
        for field in ("ca", "certificate", "key"):
            value = getattr(self, field)
            if not isinstance(value, str | os.PathLike) or not os.fspath(value):
                raise TLSError(field, f"{value!r} is not the path of a file")
        for field in ("mutual", "verify_address"):
            if is_misread_as_flag(value := getattr(self, field)):
                raise TLSError(field, f"{value!r}; take True or False")
        if self.verify_address and not self.mutual:
            raise TLSError("verify_address", "needs mutual=True: without it peers show no certificate")
        if self.server_name is not None:
            if self.verify_address:
                raise TLSError("server_name", "one name for all proves no address; drop verify_address")
            if not self.server_name or isinstance(name_of(self.server_name), IPv4Address | IPv6Address):
                raise TLSError("server_name", f"{self.server_name!r} is not a DNS name")
        load(self)


@dataclass(frozen=True, slots=True, repr=False, eq=False)
class Material:
    """The contents of the files at one time, found to fit together."""

    ca: bytes
    """The authorities' certificates."""
    certificate: bytes
    """The member's certificate chain."""
    key: bytes
    """The private key."""
    names: frozenset[Name]
    """The host names and addresses in the certificate."""


def load(tls: TLS) -> Material:
    """Read the files; raise :class:`TLSError` when they cannot be used, or are just being replaced."""
    try:
        # it needs ssl, and members without TLS do without
        from rapid.transport.certificates import names_in
    except ModuleNotFoundError as missing:
        if missing.name not in ("ssl", "_ssl"):
            raise
        raise TLSError("tls", f"certificates cannot be checked: {WITHOUT_SSL}") from missing
    before = _read(tls)
    names = names_of(*names_in(tls, before))
    # OpenSSL takes the chain and the key from their files only, and may have read something else
    if _read(tls) != before:
        raise TLSError("certificate", "the files changed while they were read")
    return Material(*before, names)


def fingerprint_files(tls: TLS) -> tuple[tuple[int, ...] | None, ...]:
    """Return fingerprints of the TLS files; None stands for a missing file."""

    def stamp(path: str | os.PathLike[str]) -> tuple[int, ...] | None:
        try:
            found = os.stat(path)
        except OSError:
            return None
        return found.st_dev, found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns

    return stamp(tls.ca), stamp(tls.certificate), stamp(tls.key)


def name_of(host: str) -> Name:
    """Return the name that a certificate must carry for this host."""
    try:
        return ip_address(host)
    except ValueError:
        return host.lower()


def names_of(dns: Iterable[str], addresses: Iterable[str]) -> frozenset[Name]:
    """Parse the DNS names and IP addresses of a certificate."""
    return frozenset([*(name.lower() for name in dns), *map(name_of, addresses)])


def covers(names: frozenset[Name], host: str) -> bool:
    """Whether one of the names is the host's. As in gRPC, a ``*`` is the first label of three or more."""
    name = name_of(host)
    if isinstance(name, str) and name not in names:
        parent = name.partition(".")[2]
        return "." in parent and f"*.{parent}" in names
    return name in names


def _read(tls: TLS) -> tuple[bytes, bytes, bytes]:
    return _contents("ca", tls.ca), _contents("certificate", tls.certificate), _contents("key", tls.key)


def _contents(field: str, path: str | os.PathLike[str]) -> bytes:
    try:
        with open(path, "rb") as file:
            # OpenSSL skips a byte order mark, and gRPC does not
            return file.read().removeprefix(codecs.BOM_UTF8)
    except OSError as error:
        raise TLSError(field, f"{os.fspath(path)}: {error.strerror or error}") from error
