"""Checks that the files of a TLS configuration match, and reads their names and dates. Needs ``ssl``."""

from __future__ import annotations

import logging
import os
import ssl
import time
from collections.abc import Mapping
from typing import Any, Protocol

from rapid._base.log import log
from rapid._member.transport.tls.algorithms import Doubt, list_doubts
from rapid._member.transport.tls.bundle import Bundle
from rapid._member.transport.tls.der import read_certificate
from rapid.errors import TLSError

Path = str | os.PathLike[str]
Contents = tuple[bytes, bytes, bytes]
"""The contents of the files ``ca``, ``certificate`` and ``key``."""
Findings = tuple[list[str], list[str], *tuple[tuple[str, float, float], ...]]
"""The certificate's DNS names and IP addresses, then the field, start and end of each link of its chain."""
KEY_ERRORS = {
    "KEY_VALUES_MISMATCH": "does not belong to the certificate",
    "EE_KEY_TOO_SMALL": "is too short; create one with at least 2048 bits",
}
_WRONG_DATES = {9: "is not yet valid", 10: "has expired"}
"""OpenSSL's codes for a certificate outside its validity."""
_WRONG_PURPOSE = 26
_accepted: set[tuple[Doubt, ...]] = {()}
"""The sets of doubts that gRPC has already been tried with, so that a renewal needs no new trial
handshake."""
_answers: dict[int, bool | str] = {}
"""gRPC's answers by the hash of the contents, because a member checks rejected files at each connection."""


class Files(Protocol):
    """The paths of a member's TLS files, and whether a client must present a certificate, too."""

    @property
    def ca(self) -> Path: ...
    @property
    def certificate(self) -> Path: ...
    @property
    def key(self) -> Path: ...
    @property
    def mutual(self) -> bool: ...


def names_in(tls: Files, contents: Contents, is_reload: bool = False, may_block: bool = True) -> Findings:
    """Return the names and dates of the certificate; raise :class:`TLSError` when a file is not valid.

    ``contents`` are the contents of the files. OpenSSL reads the certificate and the key from the files
    again. Without ``may_block``, files that need a trial handshake raise ``BlockingIOError``.
    """
    server, client = (_context(tls, contents, server_side=server_side) for server_side in (True, False))
    findings, doubts = _try_handshake(server, client, tls, Bundle(*contents[:2], time.time()))
    if doubts in _accepted:
        return findings
    if (answer := _answers.get(hash(contents))) is None:
        if not may_block:
            raise BlockingIOError
        from rapid._member.transport.tls.trial import ask_grpc  # an ordinary start does without its imports

        answer = _answers[hash(contents)] = ask_grpc(contents)
    if answer is not True:
        field, problem = doubts[0]
        problem = f"{os.fspath(getattr(tls, field))} {problem}"
        if answer is False:
            raise TLSError(field, problem)
        problem = f"no handshake could be tried ({answer}); if gRPC has BoringSSL, as on PyPI: {problem}"
        if is_reload:  # the files in use are the safer choice
            raise TLSError(field, problem)
        log.report(logging.WARNING, "gRPC may reject the certificates", reason=problem)
    _accepted.add(doubts)
    return findings


def _context(tls: Files, contents: Contents, *, server_side: bool) -> ssl.SSLContext:
    ca, certificate, _ = contents
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server_side else ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    # as in gRPC, the trusted authority may be an intermediate one
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    _trust(context, "ca", tls.ca, ca)
    # checked separately, because load_cert_chain() does not report which file is invalid
    _trust(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "certificate", tls.certificate, certificate)
    context.verify_mode = ssl.CERT_REQUIRED if tls.mutual or not server_side else ssl.CERT_NONE

    def no_password() -> str:
        raise TLSError(
            "key",
            f"{os.fspath(tls.key)} is encrypted; store it without a password, readable only by its owner",
        )

    try:
        context.load_cert_chain(tls.certificate, tls.key, no_password)
    except ssl.SSLError as error:
        if error.reason == "CA_MD_TOO_WEAK":
            problem = "is signed with a weak or unknown digest; sign it with SHA-256, SHA-384 or SHA-512"
            raise TLSError("certificate", f"{os.fspath(tls.certificate)} {problem}") from error
        problem = KEY_ERRORS.get(error.reason, "holds no private key in PEM")
        raise TLSError("key", f"{os.fspath(tls.key)} {problem}") from error
    except OSError as error:
        raise TLSError("key", f"{os.fspath(tls.key)}: {error.strerror or error}") from error
    return context


def _trust(context: ssl.SSLContext, field: str, path: Path, pem: bytes) -> None:
    try:
        # comments between the certificates may be in any encoding
        context.load_verify_locations(cadata=pem.decode("ascii", "ignore"))
    except ValueError as error:
        raise TLSError(field, f"{os.fspath(path)} is empty") from error
    except ssl.SSLError as error:
        raise TLSError(field, f"{os.fspath(path)} holds no certificate in PEM, or part of one") from error


def _shake_hands(server: ssl.SSLContext, client: ssl.SSLContext) -> ssl.SSLObject:
    """Return the client's end of a connection within this process."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    dialled = client.wrap_bio(to_client, to_server)
    waiting = [dialled, server.wrap_bio(to_server, to_client, server_side=True)]
    while waiting:
        for end in tuple(waiting):
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue
            waiting.remove(end)
    return dialled


def _try_handshake(
    server: ssl.SSLContext, client: ssl.SSLContext, tls: Files, bundle: Bundle
) -> tuple[Findings, tuple[Doubt, ...]]:
    """Return the names and dates of the certificate, and the reasons why gRPC may reject its chain.

    They come from a handshake within this process, which fails if any peer would reject the certificate.
    """
    dialled, doubts = None, []
    try:
        dialled = _shake_hands(server, client)
        # OpenSSL stops at a trusted intermediate authority, but BoringSSL goes on to a root in ``ca``
        client.verify_flags &= ~ssl.VERIFY_X509_PARTIAL_CHAIN
        dialled = _shake_hands(server, client)
    except ssl.SSLCertVerificationError as error:
        why = error.verify_message
        if error.verify_code in _WRONG_DATES and bundle.blames_authority:
            why = f"an authority's certificate {_WRONG_DATES[error.verify_code]}; renew the authority"
        elif error.verify_code == _WRONG_PURPOSE:
            why += f"; allow digitalSignature, serverAuth{' and clientAuth' * tls.mutual} in its key usages"
        problem = f"is not valid under {os.fspath(tls.ca)}: {why}"
        if dialled is None:
            raise TLSError("certificate", f"{os.fspath(tls.certificate)} {problem}") from error
        if error.verify_code in _WRONG_DATES:
            doubts.append(("certificate", problem))
    except ssl.SSLError as error:
        raise TLSError("certificate", f"{os.fspath(tls.certificate)}: {error.reason}") from error
    chain = _verified_chain(dialled)
    found: Mapping[str, Any] = dialled.getpeercert() or {}
    names: list[tuple[str, str]] = list(found.get("subjectAltName", ()))
    dns, addresses = ([name for kind, name in names if kind == wanted] for wanted in ("DNS", "IP Address"))
    links = [read_certificate(one) for one in chain]
    ends = [("certificate", links[0].start, links[0].end)]
    ends += [("certificate", one.start, bundle.find_end(one)) for one in links[1:-1]]
    validity = (*ends, ("ca", links[-1].start, bundle.find_end(links[-1])))
    return (dns, addresses, *validity), (*doubts, *list_doubts(chain, bundle.trusted))


def _verified_chain(connection: Any) -> list[bytes]:
    """Return the peer's certificates in DER, from its own to the trusted one."""
    if hasattr(connection, "get_verified_chain"):
        chain = connection.get_verified_chain()
    else:  # the method is private before Python 3.13
        chain = connection._sslobj.get_verified_chain()
    return [one if isinstance(one, bytes) else ssl.PEM_cert_to_DER_cert(one.public_bytes()) for one in chain]
