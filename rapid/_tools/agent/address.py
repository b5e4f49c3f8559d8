"""Addresses of an agent's admin endpoint, for the agent and its clients."""

import re
from typing import NamedTuple
from urllib.parse import quote

from rapid._member.parsing import parse_address, trim
from rapid.errors import EndpointError
from rapid.overlay.member import Endpoint

LOOPBACK = "127.0.0.1"
ADMIN = f"{LOOPBACK}:7480"
"""The default address of the admin endpoint."""


def admin_endpoint(text: str) -> Endpoint:
    """Parse an admin address: ``HOST:PORT``, the URL that the agent prints, or a port on loopback.

    Raises :class:`EndpointError` for anything else.
    """
    text = trim(text)
    if url := re.fullmatch(r"(?i)(https?)://([^/?#]*)(.*)", text):
        if url[1].lower() == "https":
            raise EndpointError(f"invalid address {text!r}: the admin endpoint has no TLS; write http://")
        text = url[2]
    port = text.removeprefix(":")
    if not (port.isascii() and port.isdigit() and len(port) <= 5):
        try:
            return parse_address(text.removesuffix("/"))
        except EndpointError as problem:
            raise EndpointError(f"{problem}, or a port alone for {LOOPBACK}") from None
    return Endpoint.checked(LOOPBACK, int(port))


class AdminUrl(NamedTuple):
    """The parsed URL of an admin endpoint. ``prefix`` is the path under which it is mounted, if any."""

    at: Endpoint
    prefix: str = ""
    is_secure: bool = False


def admin_url(text: str) -> AdminUrl:
    """Parse an address as :func:`admin_endpoint` does, or any URL, with or without ``http://``.

    Raises :class:`EndpointError`, which does not repeat a password.
    """
    typed = trim(text)
    if re.match(r"(\w+://)?[^/?#]*@", typed):
        raise EndpointError("invalid address: it has a user or password; give the token in RAPID_ADMIN_TOKEN")
    if re.match(r"[^/?#]*:\d+/", typed):
        typed = f"http://{typed}"
    url = re.fullmatch(r"(?is)(https?)://([^/?#]*)([^?#]*).*", typed)
    if url is None:
        return AdminUrl(admin_endpoint(text))
    is_secure, host = url[1].lower() == "https", url[2]
    has_port = re.search(r"(^|:)\d+$", host)
    at = admin_endpoint(host if has_port else f"{host}:{443 if is_secure else 80}")
    return AdminUrl(at, quote(url[3].rstrip("/"), safe="/%:@"), is_secure)
