"""Addresses, TLS options and the transport for the commands that query members on their own ports."""

import argparse
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

from rapid._member.parsing import parse_address, split_list
from rapid.errors import EndpointError
from rapid.overlay.member import Endpoint
lazy from rapid._member.transport.tls import TLS
lazy from rapid._member.transport.transport import Transport
lazy from rapid.settings import Settings

_WITH_VALUE = {
    "secret_file": ("FILE", "a file with the members' shared secret; or set RAPID_SECRET"),
    "tls_ca": ("FILE", "certificates of the authorities to trust; turns TLS on"),
    "tls_certificate": ("FILE", "a certificate chain that the members accept, such as one of theirs"),
    "tls_key": ("FILE", "its private key"),
    "tls_server_name": ("NAME", "the name in the certificates of all members, if they share one"),
}
TLS_OPTIONS = ("tls", *_WITH_VALUE)


def configure_tls(parser: argparse.ArgumentParser) -> None:
    """Declare the options for TLS."""
    for name, (metavar, text) in _WITH_VALUE.items():
        parser.add_argument(
            f"--{name.replace('_', '-')}", default=argparse.SUPPRESS, metavar=metavar, help=text
        )
    text = "ask members that use no TLS, although RAPID_SECRET is set"
    parser.add_argument("--no-tls", action="store_false", dest="tls", default=argparse.SUPPRESS, help=text)
    parser.add_argument(
        "--config",
        metavar="FILE",
        help="an agent's TOML file from which to read the TLS options (default: RAPID_CONFIG)",
    )


def parse_members(arguments: Iterable[str]) -> list[Endpoint]:
    """Return the addresses in these arguments. Raises :class:`EndpointError`."""
    given = [parse_address(item) for text in arguments for item in split_list(text) or [text]]
    if any(endpoint.port == 0 for endpoint in given):
        raise EndpointError("invalid port 0: give the port that the member has chosen")
    return given


@asynccontextmanager
async def open_transport(tls: TLS | None) -> AsyncIterator[Transport]:
    """Yield a transport for status requests, which does not listen."""
    # it never listens, so nothing is received, and nothing is sent that could fail
    transport = Transport(Settings.lan(), lambda *_: None, lambda *_: None, Counter(), tls)
    transport.load_credentials()
    try:
        yield transport
    finally:
        await transport.close()
