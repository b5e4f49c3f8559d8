"""The hosts of in-process networks. A member looks here before it loads gRPC."""

from typing import Protocol

from rapid.overlay.member import Endpoint
lazy from rapid._base.grpc_import import grpc
lazy from rapid._member.transport.grpc_options import Options


class VirtualHost(Protocol):
    """A host of an in-process network. It replaces the sockets of the members that listen on its address."""

    def bind(
        self, port: int, service: grpc.GenericRpcHandler, options: Options
    ) -> tuple[grpc.aio.Server, int]:
        """Return a server that has not started yet, and its port. Raises :class:`BindError`."""

    def dial(self, endpoint: Endpoint, options: Options) -> grpc.aio.Channel:
        """Return a channel to a peer."""


virtual_hosts: dict[str, VirtualHost] = {}
"""The hosts of the open networks of :mod:`rapid.testing`, by address."""
