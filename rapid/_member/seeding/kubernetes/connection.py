"""The HTTPS connection to the API server, which accepts the same authorities as kubectl."""

import ssl
from collections import Counter, deque
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import override

import httpx2


class Connection(httpx2.BaseTransport):
    """An HTTPS transport to the Kubernetes API server, for one request at a time.

    Raises OSError if the file of certificate authorities cannot be read.
    """

    date: datetime
    """The server's time, so that all members see a grace period end at once."""
    timeout: float

    def __init__(self, authorities: Path) -> None:
        bundle = ssl.create_default_context(cafile=authorities)
        contexts = [bundle, *(ssl.create_default_context(cadata=one) for one in _list_namesakes(bundle))]
        self._transports = deque(httpx2.HTTPTransport(verify=_match_kubectl(one)) for one in contexts)

    @override
    def handle_request(self, request: httpx2.Request) -> httpx2.Response:
        request.extensions["timeout"] = httpx2.Timeout(self.timeout, connect=self.timeout / 2).as_dict()
        response = self._send(request)
        text = response.headers.get("Date")
        self.date = parsedate_to_datetime(text) if text else datetime.now(UTC)
        return response

    @override
    def close(self) -> None:
        for transport in self._transports:
            transport.close()

    def _send(self, request: httpx2.Request) -> httpx2.Response:
        """Send a request, trying the certificate authorities in turn until one verifies the server."""
        rejections: list[str] = []
        while len(rejections) < len(self._transports):
            try:
                return self._transports[0].handle_request(request)
            except httpx2.ConnectError as error:
                if "CERTIFICATE_VERIFY_FAILED" not in str(error):
                    raise
                rejections.append(str(error))
                self._transports.rotate()
        raise httpx2.ConnectError("; ".join(dict.fromkeys(rejections)))


def _list_namesakes(bundle: ssl.SSLContext) -> list[bytes]:
    """Return the certificate authorities that share a name, as in a rotation. OpenSSL may try only one."""
    names = [str(one["subject"]) for one in bundle.get_ca_certs()]
    counts, certificates = Counter(names), bundle.get_ca_certs(binary_form=True)
    return [one for name, one in zip(names, certificates, strict=True) if counts[name] > 1]


def _match_kubectl(context: ssl.SSLContext) -> ssl.SSLContext:
    # older clusters lack the key identifiers that Python demands, and the file may hold an intermediate
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    # the same ciphers, but RSA keys from 1024 bits on
    context.set_ciphers(":".join([*(one["name"] for one in context.get_ciphers()), "@SECLEVEL=1"]))
    return context
