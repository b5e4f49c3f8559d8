"""Keeps the pickles and the import paths of earlier releases working.

A pickle names each class by the module that defined it, so a module that has moved stays importable, and runs
with ``python -m``. Loading gives no warning: the owner of a stored pickle has nothing to correct.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import fields
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import CodeType
from typing import Any

from rapid._deprecated import names

MODULES = {
    "rapid.detection.judge": "rapid.detection.failure_detector",
    "rapid.events": "rapid.protocol.events",
    "rapid.leadership": "rapid.work.singleton",
    "rapid.leading": "rapid.work.singleton",
    "rapid.member_status": "rapid.views.status",
    "rapid.placed": "rapid.declarative.placed",
    "rapid.placement": "rapid.views.hashing",
    "rapid.ring_changes": "rapid.views.ring_changes",
    "rapid.runtime.discovery": "rapid.runtime.seeds",
    "rapid.runtime.tls": "rapid.transport.tls",
    "rapid.sharding": "rapid.work.shards",
    "rapid.standing": "rapid",
    "rapid.token": "rapid.views.token",
    "rapid.view": "rapid.views.view",
    "rapid.command": "rapid.agent.command",
    "rapid.studies": "rapid.simulation.studies",
    "rapid.runtime.thread_calls": "rapid.work.thread_calls",
    "rapid.transport.grpc_import": "rapid.grpc_import",
    "rapid.transport.mailbox": "rapid.concurrency.mailbox",
    "rapid.work.schedule": "rapid.scheduling.block",
    "rapid.work.ticks": "rapid.ticks.rules",
    **{
        f"rapid.{former}{name}": f"rapid.{package}.{name}"
        for former, package, modules in (
            ("command.", "agent.command", "guard guarded runner shard_list supervisor_signals"),
            ("integrations.asgi_", "integrations.asgi", "keys messages owner streams tunnels"),
            ("runtime.", "concurrency", "futures no_loop"),
            ("runtime.", "runtime.services", "agreed_values clock environment kept_items"),
            ("runtime.", "runtime.services", "lease lease_client survey"),
            ("studies.", "simulation.studies", "conflicts costs growth load sample spectrum"),
            ("transport.call_", "transport.calls", "client frames server service"),
            ("work.", "ticks", "cron_syntax zones"),
            ("work.schedule_", "scheduling", "job options singleton"),
            ("work.schedule_", "ticks", "admin peers record status"),
        )
        for name in modules.split()
    },
}
"""Each module that moved before 0.7.0, with its name in that release."""
_PACKAGES = ("rapid.command", "rapid.studies")

HOMES = {
    name: f"rapid.{group}.{name}"
    for group, modules in (
        ("_base", "arguments callables concurrency counters grpc_import isolation"),
        ("_base", "log log_context log_thread system values"),
        ("_member", "parsing preloading runtime ticks transport"),
        ("_features", "locking messaging scheduling torchrun work"),
        ("_tools", "agent bench"),
    )
    for name in modules.split()
} | {"deprecated": "rapid._deprecated"}
"""The present names of the modules and packages that lay directly in ``rapid`` up to 0.7.0."""

_FIRST_SETTINGS = """
    k h l probe_interval probe_timeout probe_retry window failures batch_quiet batch_limit join_quiet
    gossip_interval everyone_limit fallback_delay fallback_stagger reinforcement_timeout quorum_timeout
    join_attempt join_retry join_timeout found_delay outreach_interval leave_timeout history message_limit
    queue_limit
"""
"""The fields of ``Settings`` in 0.0.1, whose pickles hold only the values, in this order."""
_FIRST_STATES = {"member": "healthy", "quorum lost": "quorum_lost"}


def find_successor(name: str) -> str | None:
    """Return the current path for an old module path, or None. The result may name no real module."""
    if not name.startswith("rapid."):
        return None
    top, dot, inner = MODULES.get(name, name).removeprefix("rapid.").partition(".")
    return HOMES[top] + dot + inner if top in HOMES else MODULES.get(name)


class _Forwarder:
    """An import finder and loader for the former modules.

    A path of 0.7.0 gives the current module itself, so that patching it has an effect. An older path gives a
    new module with the current module's public names, and their deprecated aliases.
    """

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if (successor := find_successor(name)) is None:
            return None
        from importlib.util import find_spec  # slow to import

        if (found := find_spec(successor)) is None:
            return None
        is_package = name in _PACKAGES if name in MODULES else found.submodule_search_locations is not None
        return ModuleSpec(name, self, origin=found.origin, is_package=is_package)  # type: ignore[arg-type]  # importlib.abc is slow to import

    def get_code(self, name: str) -> CodeType:
        """Return code that runs the moved module, so that ``python -m`` works with an old path.

        A ``rapid run`` that was upgraded while it runs starts its guard processes that way.
        """
        call = f"runpy.run_module({find_successor(name)!r}, run_name='__main__', alter_sys=True)"
        return compile(f"import runpy; {call}", name, "exec")

    def create_module(self, spec: ModuleSpec) -> None:
        # before the empty module is in sys.modules, where another thread would take it
        spec.loader_state = import_module(str(find_successor(spec.name)))

    def exec_module(self, module: Any) -> None:
        successor = module.__spec__.loader_state
        if module.__name__ not in MODULES:
            sys.modules[module.__name__] = successor
        elif module.__name__ in names.GLOBALS:  # each of its names warns
            import_module("rapid._deprecated").install(module.__name__)
        else:
            public = {name: value for name, value in vars(successor).items() if not name.startswith("_")}
            renamed = {old: new.partition(":")[2] for old, new in names.GLOBALS["rapid"].items()}
            vars(module).update(public, **{old: public[new] for old, new in renamed.items() if new in public})


def install(settings: Any, member_state: Any) -> None:
    """Make old module paths importable, and let ``Settings`` and ``MemberState`` load pickles of 0.0.1."""
    # first, or Python would load a second copy of a module through the former name of its package
    sys.meta_path.insert(0, _Forwarder())
    settings.__setstate__ = _accept_first_settings(settings.__setstate__)
    member_state._missing_ = classmethod(_find_first_state)


def _accept_first_settings(set_state: Callable[[Any, Any], None]) -> Callable[[Any, Any], None]:
    def accept(self: Any, state: Any) -> None:
        first = _FIRST_SETTINGS.split()
        if len(state) == len(first):
            given = {names.SETTINGS.get(name, name): value for name, value in zip(first, state, strict=True)}
            settings = type(self)(**given)
            state = [getattr(settings, field.name) for field in fields(settings)]
        set_state(self, state)

    return accept


def _find_first_state(cls: Any, value: object) -> Any:
    return cls(_FIRST_STATES[value]) if isinstance(value, str) and value in _FIRST_STATES else None
