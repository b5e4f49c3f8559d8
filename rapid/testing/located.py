"""The ways in which a test can name a host."""

from typing import Protocol, runtime_checkable

from rapid.overlay.member import Endpoint


@runtime_checkable
class HasEndpoint(Protocol):
    """A :class:`rapid.Cluster`, a :class:`rapid.blocking.Cluster` or a :class:`rapid.Member`."""

    @property
    def endpoint(self) -> Endpoint: ...


type Located = HasEndpoint | Endpoint | str
