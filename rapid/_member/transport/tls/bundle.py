"""Chooses among the certificate authorities with the same name that a renewal leaves in a bundle.

OpenSSL prefers the copy that is valid now. gRPC tries only one, the first or the last depending on its
release, so it must never see the others.
"""

import re
import warnings
from base64 import b64decode
from collections import defaultdict
from contextlib import suppress
from itertools import combinations
from math import inf
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

_PEM = re.compile(rb"-----BEGIN CERTIFICATE-----([^-]*)-----END CERTIFICATE-----")
UNREADABLE = (
    *(ValueError, TypeError, UnsupportedAlgorithm),
    *(x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType),
)
"""The errors of ``cryptography``, which is stricter than OpenSSL and gRPC. They alone decide on a chain."""


class Certificate(NamedTuple):
    """A certificate with the fields that are compared. ``start`` and ``end`` are Unix times."""

    parsed: x509.Certificate
    subject: bytes
    start: float
    end: float
    key: object = None
    has_key_identifier: bool = False


class Bundle:
    """The certificate authorities in a member's TLS files, with their validity at the Unix time ``now``."""

    def __init__(self, ca: bytes, certificate: bytes, now: float) -> None:
        own, self._now = _read_all(certificate), now
        self._trusted = _read_all(ca)
        self._member = own.pop(next(iter(own))) if own else None
        self._authorities = self._trusted | own
        self._by_name: dict[bytes, list[Certificate]] = defaultdict(list)
        for authority in self._authorities.values():
            self._by_name[authority.subject].append(authority)

    def drop_outdated(self, pem: bytes) -> bytes:
        """Return the PEM data without the expired or not yet valid CA certificates that have a replacement.

        A replacement is a valid certificate with the same subject name.
        """
        for text, authority in self._authorities.items():
            has_successor = any(map(self._is_current, self._by_name[authority.subject]))
            if has_successor and not self._is_current(authority) and authority != self._member:
                pem = pem.replace(text, b"")
        return pem

    def is_trusted(self, certificate: Certificate) -> bool:
        return certificate in self._trusted.values()

    @property
    def changes_at(self) -> float:
        """The next time at which one of several CA certificates with one name becomes valid or expires."""
        copies = (one for named in self._by_name.values() if len(named) > 1 for one in named)
        return min((at for one in copies for at in (one.start, one.end) if at > self._now), default=inf)

    @property
    def blames_authority(self) -> bool:
        """Whether the member's own certificate is valid now, so that a date error must be an authority's."""
        return self._member is not None and self._is_current(self._member)

    @property
    def is_ambiguous(self) -> bool:
        """Whether two trusted authorities have one name and different keys, which gRPC cannot tell apart."""
        return any(
            one.subject == other.subject
            and one.key != other.key
            and not (one.has_key_identifier and other.has_key_identifier)
            for one, other in combinations(filter(self._is_current, self._trusted.values()), 2)
        )

    def find_end(self, authority: Certificate) -> float:
        """Return the time until which this trusted authority, or a renewed copy of it, is valid."""
        copies = (
            one
            for one in self._trusted.values()
            if (one.subject, one.key) == (authority.subject, authority.key)
        )
        return max([authority.end, *(one.end for one in copies if one.start <= authority.end)])

    def _is_current(self, certificate: Certificate) -> bool:
        return certificate.start <= self._now < certificate.end


def read_certificate(der: bytes) -> Certificate | None:
    """Return a certificate, or None if not even its name and dates can be read."""
    found = None
    # public bundles have authorities that break the standard's rules, as with the serial number 0
    with suppress(*UNREADABLE), warnings.catch_warnings(action="ignore"):
        one = x509.load_der_x509_certificate(der)
        dates = one.not_valid_before_utc.timestamp(), one.not_valid_after_utc.timestamp()
        found = Certificate(one, one.subject.public_bytes(), *dates)
        found = found._replace(key=one.public_key())
        is_identified = any(isinstance(each.value, x509.SubjectKeyIdentifier) for each in one.extensions)
        found = found._replace(has_key_identifier=is_identified)
    return found


def _read_all(pem: bytes) -> dict[bytes, Certificate]:
    """Return the certificates by their text. Malformed ones are left for OpenSSL to report."""
    found = {}
    for match in _PEM.finditer(pem):
        with suppress(ValueError):
            if certificate := read_certificate(b64decode(match[1])):
                found[match[0]] = certificate
    return found
