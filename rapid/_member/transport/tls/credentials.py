"""Provides gRPC with the current certificates, and reads the names in the certificates of peers."""

import logging
import os
import time
from collections import Counter
from contextlib import suppress
from copy import copy
from typing import Any

from rapid._base.concurrency.originals import Lock
from rapid._base.concurrency.threads import start_thread
from rapid._base.grpc_import import grpc
from rapid._base.log import log
from rapid._base.system.paths import get_directory, locate
from rapid._member.transport.tls import TLS, Material, Name, covers, fingerprint_files, load, names_of
from rapid.errors import TLSError

RELOADED = "certificates reloaded"
"""The event in the log when new files are in use."""
REFUSED = "certificates rejected"
"""The event in the log when new files are not valid. The last valid ones stay in use."""
EXPIRING = "a certificate expires soon"
"""The event in the log when a certificate is in the last quarter of its life, and within ``NOTICE``."""
EXPIRED = "a certificate has expired"
"""The event in the log when peers refuse new connections because a certificate has expired."""

DAY = 86400.0
NOTICE = 30 * DAY
"""The most seconds before an expiry at which the warnings begin."""


class Credentials:
    """Loads the files of a :class:`TLS`, and reloads them when they change. Thread-safe: gRPC calls it on its
    own threads.

    Raises :class:`TLSError` when the files are not valid at the start.
    """

    def __init__(self, tls: TLS, stats: Counter[str], *, may_block: bool = True) -> None:
        self.tls, self._directory = tls, get_directory()
        # only this class changes these counters, with the lock held
        self._stats = stats
        self._lock = Lock()
        self._host: str | None = None
        self._fingerprints = fingerprint_files(tls)
        self._refused = self._fingerprints
        self._newest = self._served = self._dialled = load(tls, may_block=may_block)
        self._channel = self._for_channels()
        self._next_warning = 0.0
        self._is_trying = False
        self.rejection: str | None = None
        """Why the changed files on disk were rejected; None while the files on disk are in use."""

    def require_host(self, host: str) -> None:
        """Require, now and at each reload, a certificate for a server on this host, as peers verify it."""
        with self._lock:
            self._host = host
            self._check(self._newest)

    def check_expiry(self) -> None:
        """Warn if the member's certificate, or an authority above it, expires soon. Call this regularly."""
        now = time.time()
        with self._lock:
            if _find_expiring(self._newest, now) is None and not (self.tls.uses_secret or self.rejection):
                return
            # a quiet member opens no connection, and would not notice that the files were renewed
            self._reload_if_changed()
            if (expiring := _find_expiring(self._newest, now)) is None:
                return
            self._stats["certificates_expiring"] += 1
            if now < self._next_warning:
                return
            end, field = expiring
            self._next_warning = min(now + DAY, end) if now < end else now + DAY
        path = os.fspath(getattr(self.tls, field))
        expires = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(end))
        if now < end:
            log.warning(
                EXPIRING, certificate=path, expires=expires, consequence="renew it, or connections will fail"
            )
        else:
            log.error(
                EXPIRED,
                certificate=path,
                expires=expires,
                consequence="new connections fail until it is renewed",
            )

    def server(self) -> grpc.ServerCredentials:
        """Return the credentials of a server, which uses the newest certificate for each handshake."""
        return grpc.dynamic_ssl_server_credentials(
            _for_server(self._served), self._fetch, require_client_authentication=self.tls.mutual
        )

    def channel(self) -> grpc.ChannelCredentials:
        """Return the credentials for a new connection, with the newest certificate."""
        with self._lock:
            self._reload_if_changed()
            if self._dialled is not self._newest:
                self._dialled = self._newest
                self._channel = self._for_channels()
            return self._channel

    @property
    def options(self) -> list[tuple[str, str]]:
        """The options that a channel needs in addition to its credentials."""
        name = self.tls.server_name
        return [] if name is None else [("grpc.ssl_target_name_override", name)]

    def _for_channels(self) -> grpc.ChannelCredentials:
        found = self._newest
        own = (found.key, found.certificate) if self.tls.mutual else (None, None)
        return grpc.ssl_channel_credentials(found.ca, *own)

    def _fetch(self) -> grpc.ServerCertificateConfiguration | None:
        """Return a new certificate, or None to keep the current one. gRPC calls this before each
        handshake."""
        with self._lock:
            self._stats["handshakes"] += 1
            self._reload_if_changed()
            if self._served is self._newest:
                return None
            self._served = self._newest
            return _for_server(self._served)

    def _locate_files(self) -> TLS:
        tls = copy(self.tls)  # replace() would read and validate the files
        for field in () if tls.uses_secret else ("ca", "certificate", "key"):
            object.__setattr__(tls, field, locate(getattr(tls, field), self._directory))
        return tls

    def _reload_if_changed(self) -> None:
        """Reload the TLS files if they have changed, or an authority's validity has begun or ended."""
        seen = fingerprint_files(tls := self._locate_files())
        if seen == self._fingerprints and time.time() < self._newest.stale_at:
            self.rejection = None
            return
        try:
            found = load(tls, is_reload=True, may_block=False)
            self._check(found)
        except BlockingIOError:
            if not self._is_trying:
                with suppress(RuntimeError):  # no thread is left; the next connection tries again
                    start_thread(self._try_files, "rapid trial")
                    self._is_trying = True
        except TLSError as problem:
            self.rejection = str(problem)
            if seen != self._refused:
                self._refused = seen
                self._stats["certificates_rejected"] += 1
                consequence = "the last valid credentials stay in use"
                if self.tls.uses_secret:
                    log.report(logging.WARNING, REFUSED, reason=str(problem), consequence=consequence)
                else:  # a certificate and its key are replaced one after the other
                    log.warning(REFUSED, reason=str(problem), consequence=consequence)
        else:
            self._fingerprints = self._refused = seen
            if found.validity != self._newest.validity:
                self._next_warning = 0.0
            self._newest, self.rejection = found, None
            self._stats["certificates_reloaded"] += 1
            log.info(RELOADED, certificate=os.fspath(self.tls.certificate))

    def _try_files(self) -> None:
        """Run the trial handshake, which takes seconds, without the lock. Then reload with its answer."""
        try:
            with suppress(TLSError):  # the reload reports it
                load(self._locate_files(), is_reload=True)
        finally:
            with self._lock:
                self._is_trying = False
        with self._lock:
            self._reload_if_changed()

    def _check(self, found: Material) -> None:
        if self._host is None:  # nobody connects to a client or a command
            return
        if not found.may_serve:
            raise TLSError(
                "certificate",
                f"{os.fspath(self.tls.certificate)} is only for clients; a member needs one that allows"
                " digitalSignature, serverAuth and clientAuth in its key usages",
            )
        host = self.tls.server_name or self._host
        if not covers(found.names, host):
            raise TLSError(
                "certificate",
                f"{os.fspath(self.tls.certificate)} names {describe_names(found.names)} and not {host}, "
                "which is the name that the other members verify",
            )


def client_names(context: grpc.aio.ServicerContext[Any, Any]) -> frozenset[Name]:
    """Return the names in the client's certificate. gRPC has verified the certificate already."""
    identity = context.auth_context()
    return names_of(_texts(identity.get("peer_dns", ())), _texts(identity.get("peer_ip", ())))


def describe_names(names: frozenset[Name]) -> str:
    """Return up to eight of a certificate's names as text for an error message."""
    shown = sorted(map(str, names))
    more = f" and {len(shown) - 8} more" if len(shown) > 8 else ""
    return ", ".join(shown[:8]) + more or "no host"


def _find_expiring(found: Material, now: float) -> tuple[float, str] | None:
    """Return the expiry time and the ``TLS`` field of the first certificate that needs a warning, or None."""
    # tools renew when a third of the life is left, so a certificate of one day is no reason to warn at once
    due = [(end, field) for field, start, end in found.validity if end - now < min(NOTICE, (end - start) / 4)]
    return min(due, default=None)


def _for_server(found: Material) -> grpc.ServerCertificateConfiguration:
    return grpc.ssl_server_certificate_configuration([(found.key, found.certificate)], found.ca)


def _texts(values: Any) -> list[str]:
    return [value.decode("ascii", "replace") for value in values]
