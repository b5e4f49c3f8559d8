"""The certificates of members, from files or from a shared secret, and the names in them."""

import codecs
import logging
import os
import time
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from math import inf
from typing import Any, Literal, overload, override

from rapid._base.log import log
from rapid._base.values import named_in
from rapid._member.parsing import trim
from rapid._member.transport.tls import secret as shared
from rapid.errors import WITHOUT_SSL, TLSError
lazy from rapid._member.transport.tls.bundle import Bundle
lazy from rapid._member.transport.tls.derivation import derive_certificates

PEM_LIMIT = 16 << 20
"""The most bytes in a file. A bundle of all public authorities has about 250 kB."""
type Fingerprint = tuple[int, ...] | None
type Name = str | IPv4Address | IPv6Address
"""A subject alternative name. An address that is written as a DNS name does not count as one."""


@named_in("rapid")
@dataclass(frozen=True, slots=True, kw_only=True)
class TLS:
    """Encryption and authentication between members: ``Cluster(..., tls=TLS.from_secret(secret))``.

    The constructor takes PEM files instead of a secret. It reloads them at each new connection if one has
    changed; ``docs/operations/tls.md`` covers rotation. Relative paths refer to the working directory at the
    member's start.

    **Certificates.** The files must meet these requirements:

    - The key must be unencrypted and allowed to sign. RSA, P-256 and P-384 always work; the installed gRPC
      decides on other keys and unusual chains.
    - A member's certificate must be valid for server use and, with ``mutual``, for client use. Its
      alternative names must include the advertised host, or ``server_name`` if that is set. Otherwise
      ``start()`` raises ``TLSError``. The common name does not count, and a trailing dot makes no difference.
    - A client's certificate needs only client use, and no name.

    PyPI's grpcio has BoringSSL, which rejects the following. Builds with OpenSSL, such as conda-forge's,
    accept most of them.

    - a member's key other than RSA, P-256 or P-384
    - Ed448, RSA-PSS or brainpool keys in an authority, or SHA-3 signatures
    - name constraints on IP addresses, above a certificate with such an address
    - certain critical extensions, or an expired root above a trusted intermediate authority

    ``TLS()`` tests an unusual chain in a child process, and refuses the files if the handshake fails. If it
    cannot run, as in a frozen application, a start logs a warning, and a reload keeps the previous files. A
    reload also uses these until the handshake has ended. Only the member's own chain is checked.

    **Rotation.** A member cannot detect a ``ca`` file that was truncated exactly between two certificates.
    ``TLS()`` warns of two authorities that gRPC cannot tell apart. To renew the authority with its old key
    and name, add the new certificate to every ``ca``, before or after the old one. A member ignores a copy
    that has expired or is not yet valid, as long as it has a valid one.

    **Failed handshakes.** gRPC does not tell the server why a handshake has failed, so the counter
    ``handshakes`` also includes plain TCP health checks. Set your alert on ``handshakes_failed`` instead.

    **Access to the status.** Anyone who can connect to a member's port, and passes its TLS checks, can
    request its status and list the members' metadata. With ``verify_address=True``, listing needs a
    certificate that names a member's host.

    ``cluster_name`` is not a password: a member tells it to every process that it refuses.

    The library's own thread answers, so you get a report even while the application's event loop is blocked.

    A member answers ten status requests per second, in bursts of up to 20, and fewer if they would take more
    than 5 % of its thread's time. It refuses further requests. Each page of ``rapid members`` counts as a
    request, and a member sends at most four lists at a time.

    Raises:
        TLSError: An option is not valid, or the files do not match each other. The error names the field.
    """

    ca: str | os.PathLike[str]
    """The path of the CA certificates. Each peer's certificate must be issued by one of these CAs."""
    certificate: str | os.PathLike[str]
    """The path of this member's certificate, followed in the same file by any intermediate certificates."""
    key: str | os.PathLike[str]
    """The path of the certificate's private key, which must not be encrypted."""
    mutual: bool = True
    """Whether connecting peers need a client certificate. If False, any process may join and send alerts."""
    verify_address: bool = False
    """Whether a peer's certificate must name the host of the endpoint that the peer claims. Without it, one
    member can send messages in the name of another."""
    server_name: str | None = None
    """A name shared by all members' certificates, which is verified instead of the peer's host."""

    @property
    def uses_secret(self) -> bool:
        """Whether the certificates are derived from a secret. If so, the three paths are not real files."""
        return isinstance(self, SecretTLS)

    def __post_init__(self) -> None:
        for field in ("ca", "certificate", "key"):
            value = getattr(self, field)
            if not isinstance(value, str | os.PathLike) or not os.fspath(value):
                raise TLSError(field, f"{value!r} is not the path of a file")
        for field in ("mutual", "verify_address"):
            if not isinstance(value := getattr(self, field), bool):
                raise TLSError(field, f"expected True or False, got {value!r}")
        if self.verify_address and not self.mutual:
            raise TLSError("verify_address", "needs mutual=True: without it peers show no certificate")
        if self.server_name is not None:
            if self.verify_address:
                raise TLSError(
                    "server_name",
                    "a name that all certificates share cannot verify a member's address; remove"
                    " verify_address",
                )
            if not self.server_name or isinstance(name_of(self.server_name), IPv4Address | IPv6Address):
                raise TLSError("server_name", f"{self.server_name!r} is not a DNS name")
        found = load(self)
        if Bundle(found.ca, found.certificate, time.time()).is_ambiguous:
            log.report(
                logging.WARNING,
                "two authorities have the same name",
                path=os.fspath(self.ca),
                reason="they have different keys and no key identifiers, so gRPC tries only one of them",
                remedy="give the new authority another subject name",
            )

    @staticmethod
    def from_secret(secret: str | bytes, *also_accepted: str | bytes) -> TLS:
        """Configure mutual TLS between all processes that share a secret.

        The member derives a certificate authority from ``secret``, and issues itself a certificate that never
        expires. The keys stay in memory.

        The authority is Ed25519, derived with scrypt, and the member's key is P-256.
        A pickled ``TLS`` object contains a private key.

        The library **refuses** these values:

        - An empty value, so that a failed ``$(cat ...)`` does not leave the port unprotected.
        - A value with fewer than 32 characters, or fewer than 8 different ones.
        - A value that consists mostly of words and patterns, such as
          ``change-me-to-a-long-random-value-in-production``.
        - English words that are run together, or a sequence of neighbouring keys on a keyboard.
        - A path, a URL, or a reference that your platform has not resolved, such as ``arn:aws:...``.
        - Text that contains anything other than printable ASCII, or that begins with ``RAPID_SECRET=``.
        - The raw bytes of a text file that is not plain ASCII. Use :meth:`from_secret_file`.

        The library ignores spaces and quotation marks around a secret. A ``#`` after a separator begins a
        comment.

        A generated password may itself contain commas or ``#``. If splitting the password at these characters
        would produce a part that is too weak, the library uses the whole password as one secret. However, if
        one part is a valid hexadecimal or Base64 secret, the value looks like a mistyped list and is refused.
        To list several such passwords, separate them with spaces or line breaks, and quote any that begins
        with ``#``.

        Args:
            secret: At least 32 random characters or bytes, for example from ``openssl rand -hex 32``. A
                string is parsed like ``RAPID_SECRET``.
            also_accepted: Other secrets that peers may use, during a rotation.

        Raises:
            TLSError: A secret is weak or empty.
        """
        return _from_secrets(shared.parse_secrets("secret", [secret, *also_accepted]))

    @staticmethod
    def from_secret_file(path: str | os.PathLike[str]) -> TLS:
        """Like :meth:`from_secret`, but read a file with one secret per line. The member uses the first.

        The file is reloaded when it changes. If the new contents are not valid, the error is logged and
        counted, and the previous secrets stay in use.

        Raises:
            TLSError: The file cannot be read, or a secret is weak.
        """
        return _from_file("secret_file", path)

    @overload
    @staticmethod
    def from_environment(*, required: Literal[True] = True) -> TLS: ...
    @overload
    @staticmethod
    def from_environment(*, required: bool) -> TLS | None: ...
    @staticmethod
    def from_environment(*, required: bool = True) -> TLS | None:
        """Like :meth:`from_secret`, but read ``RAPID_SECRET`` or the file named by ``RAPID_SECRET_FILE``.

        A ``Cluster`` does this by default. Call it to require the secret on loopback too.

        Args:
            required: Whether to raise an error if neither variable is set. If False, return None instead.

        Raises:
            TLSError: Both variables are set, or the secret is missing, empty or weak.
        """
        text, path = os.environ.get(shared.VARIABLE), os.environ.get(shared.FILE_VARIABLE)
        if text and path:
            raise TLSError(shared.VARIABLE, f"{shared.FILE_VARIABLE} is set too; unset one of them")
        # an empty variable is refused, since a failed `$(cat ...)` must not leave the port open
        if text is not None and not path:
            return _from_secrets(shared.parse_secrets(shared.VARIABLE, [text]))
        if path is not None:
            return _from_file(shared.FILE_VARIABLE, os.path.expanduser(trim(path)))
        if required:
            problem = f"not set, nor is {shared.FILE_VARIABLE}; all members need the same secret"
            raise TLSError(shared.VARIABLE, f"{problem}; {shared.ADVICE}")
        return None


class Material:
    """A snapshot of a member's certificates and key. It is no dataclass, so ``asdict(tls)`` hides the key.

    Args:
        ca: The authorities' certificates.
        certificate: The member's certificate chain.
        key: The private key.
        names: The host names and addresses in the certificate.
        validity: The field, the start and the end (Unix times) of each certificate that can expire.
        stale_at: The Unix time at which the same files may give other material.
        may_serve: Whether the certificate allows server use, which only a client does without.
    """

    __slots__ = ("ca", "certificate", "key", "may_serve", "names", "stale_at", "validity")

    def __init__(
        self,
        ca: bytes,
        certificate: bytes,
        key: bytes,
        names: frozenset[Name],
        validity: tuple[tuple[str, float, float], ...] = (),
        stale_at: float = inf,
        may_serve: bool = True,
    ) -> None:
        self.ca, self.certificate, self.key = ca, certificate, key
        self.names, self.validity, self.stale_at, self.may_serve = names, validity, stale_at, may_serve

    @override
    def __getstate__(self) -> list[Any]:
        return [self.ca, self.certificate, self.key, self.names, self.validity]

    def __setstate__(self, state: list[Any]) -> None:
        Material.__init__(self, *state[:5])  # some releases pickled warnings as a sixth item


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class SecretTLS(TLS):
    """A :class:`TLS` that is derived from secrets. It keeps the certificates, and not the secrets."""

    material: Material
    file: str | None
    """The file to read again when it changes."""
    fingerprint: Fingerprint
    """The fingerprint that the file had before ``material`` was derived."""

    @override
    def __post_init__(self) -> None:
        """Skip the validation of ``TLS``, because there are no PEM files."""

    @override
    def __repr__(self) -> str:
        return "TLS.from_secret(...)" if self.file is None else f"TLS.from_secret_file({self.file!r})"


def _from_secrets(
    secrets: list[bytes], file: str | None = None, fingerprint: Fingerprint = None
) -> SecretTLS:
    derived = f"<derived from {file or 'a secret'}>"
    return SecretTLS(
        ca=derived,
        certificate=derived,
        key=derived,
        server_name=shared.SERVER_NAME,
        material=Material(*derive_certificates(secrets), frozenset([shared.SERVER_NAME])),
        file=file,
        fingerprint=fingerprint,
    )


def _from_file(field: str, given: object) -> SecretTLS:
    if not isinstance(given, str | os.PathLike) or not (path := os.fspath(given)):
        raise TLSError(field, "expected the path of a file with the secret")
    fingerprint = _fingerprint(path)
    secrets = shared.read_secrets(field, path)
    # a pipe, as from `<(vault read ...)`, can be read only once
    return _from_secrets(secrets, os.path.abspath(path) if os.path.isfile(path) else None, fingerprint)


def load(tls: TLS, *, is_reload: bool = False, may_block: bool = True) -> Material:
    """Read the files; raise :class:`TLSError` when they cannot be used, or are just being replaced."""
    if isinstance(tls, SecretTLS):
        if tls.file is None or _fingerprint(tls.file) == tls.fingerprint:
            return tls.material
        return _from_file("secret_file", tls.file).material
    try:
        # they need ssl and cryptography, and members without TLS do without
        from rapid._member.transport.tls.certificates import names_in
    except ImportError as error:
        why = WITHOUT_SSL if error.name in ("ssl", "_ssl") else error
        raise TLSError("tls", f"certificates cannot be checked: {why}") from error
    ca, certificate, key = before = _read(tls)
    bundle = Bundle(ca, certificate, time.time())
    used = bundle.drop_outdated(ca), bundle.drop_outdated(certificate), key
    try:
        may_serve, dns, addresses, *validity = names_in(tls, used, is_reload, may_block)
    except TLSError:
        if used != before:
            # the issuer may be a dropped authority, whose dates are then the cause
            names_in(tls, before, is_reload, may_block)
        raise
    # OpenSSL takes the chain and the key from their files only, and may have read something else
    if _read(tls) != before:
        raise TLSError("certificate", "the files changed while they were read")
    return Material(*used, names_of(dns, addresses), tuple(validity), bundle.changes_at, may_serve)


def fingerprint_files(tls: TLS) -> tuple[Fingerprint, ...]:
    """Return fingerprints of the TLS files; None stands for a missing file."""
    if isinstance(tls, SecretTLS):
        return () if tls.file is None else (_fingerprint(tls.file),)
    return _fingerprint(tls.ca), _fingerprint(tls.certificate), _fingerprint(tls.key)


def _fingerprint(path: str | os.PathLike[str]) -> Fingerprint:
    try:
        found = os.stat(path)
    except OSError, ValueError:
        return None
    return found.st_dev, found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns


def name_of(host: str) -> Name:
    """Return the name that a certificate must carry for this host."""
    try:
        return ip_address(host)
    except ValueError:
        return host.lower().removesuffix(".")


def names_of(dns: Iterable[str], addresses: Iterable[str]) -> frozenset[Name]:
    """Parse the DNS names and IP addresses of a certificate."""
    return frozenset([*(name.lower().removesuffix(".") for name in dns), *map(name_of, addresses)])


def covers(names: frozenset[Name], host: str) -> bool:
    """Return whether a certificate's names match the host. As in gRPC, ``*`` needs two more labels."""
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
            data = file.read(PEM_LIMIT + 1)
    except OSError as error:
        raise TLSError(field, f"{os.fspath(path)}: {error.strerror or error}") from error
    if len(data) > PEM_LIMIT:
        raise TLSError(field, f"{os.fspath(path)} is larger than {PEM_LIMIT >> 20} MiB; expected a PEM file")
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise TLSError(field, f"{os.fspath(path)} is in UTF-16; save the file as UTF-8")
    return data.removeprefix(codecs.BOM_UTF8)  # OpenSSL skips a byte order mark, and gRPC does not
