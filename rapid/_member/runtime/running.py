"""The running member, as the parts that serve features see it. Tests put a driver of their own there."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Future

    from rapid._member.runtime.services.calls import Calls
    from rapid._member.runtime.services.environment import Environment
    from rapid.overlay.configuration import Configuration
    from rapid.overlay.member import NodeId
    from rapid.protocol.node import Node
    from rapid.views.view import View


class RunningMember(Protocol):
    """A part of ``MemberRun``. Only ``use_lease`` and ``release`` need the library's thread."""

    @property
    def node_id(self) -> NodeId: ...
    @property
    def configuration(self) -> Configuration | None: ...
    @property
    def calls(self) -> Calls: ...
    @property
    def environment(self) -> Environment: ...

    def call(self, function: Callable[[], object]) -> None: ...
    def call_later(self, delay: float, function: Callable[[], object]) -> None: ...
    def call_node(self, action: Callable[[Node, float], None]) -> None: ...
    def announce(self) -> Future[View]: ...
    def use_lease(self, used: bool) -> None: ...
    def release(self, cluster_id: str, version: int) -> None: ...
