"""Detects two different applications that use the same discovery directory by mistake.

Two versions of one application must be accepted, although a deployment adds and removes routes, and moves its
code to another folder. So neither the set of routes nor a file path can identify an application. Instead, two
applications are the same if they share a *mark*: a keyed route, with the name of its package.
"""

import asyncio
import inspect
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import rapid
from rapid._member.process.environment import environment
from rapid._member.runtime.services import services_of
from rapid.errors import SettingsError

_ATTEMPTS, _LONGEST_PAUSE = 4, 0.3
"""Retries of a claim: two applications that start simultaneously may see each other, and both withdraw."""
_PLACEHOLDER = re.compile(r"{[^}]*}")
_FRAMEWORKS = ("starlette", "fastapi", "django", "channels", "rapid", "functools")
"""Packages whose routes, such as ``/docs``, are in every application, and so identify none."""


def find_marks(app: Any, routes: Iterable[Any], has_key: Callable[[str], bool]) -> list[str]:
    """Return strings that tell one ASGI application from another that uses the same name for its shards.

    Each is the package and path of a route whose path contains a shard key (``has_key``). Without such
    routes, return only the application's package, if that is known.
    """
    marks = {
        f"{package} {_PLACEHOLDER.sub('{}', path)}"
        for path, endpoint in _list_routes(routes, "")
        if (package := _find_package(endpoint)) and has_key(path)
    }
    # an object's module may be that of some middleware, which a deployment adds
    own = _find_package(app) if inspect.isfunction(app) else os.environ.get("DJANGO_SETTINGS_MODULE", "")
    if own and not marks:
        marks.add(own.partition(".")[0])
    return sorted(marks)


async def claim(stack: AsyncExitStack, cluster: rapid.Cluster, name: str, marks: list[str] | str) -> None:
    """Register which application runs the shards ``name``, in the member's discovery directory.

    The entry lasts until ``stack`` is closed.

    ``marks`` is the result of :func:`find_marks`, or the application's name if the user gave one. Raises
    :class:`SettingsError` if a different application is registered for the same shards.
    """
    if (setup := services_of(cluster).setup).directory is None:
        return
    for attempt in range(_ATTEMPTS):
        await asyncio.sleep(attempt and environment().random.uniform(0, _LONGEST_PAUSE))
        own = setup.claim_directory()
        stack.callback(own.close)
        others = [one.get("marks") for one in own.make(block=name, marks=marks) if one.get("block") == name]
        if not (rivals := [theirs for theirs in others if _differ(marks, theirs)]):
            return
        own.close()
    raise SettingsError(
        "cluster_name",
        f"another application runs the shards {name!r} in the directory {setup.directory}, and would serve"
        f" this one's requests: its name or routes are {rivals[0]!r:.200}, and this one's are"
        f" {marks!r:.200}; give each its own cluster_name, or, if this is a new version of that application,"
        " pass application='NAME' to ShardMiddleware",
    )


def _differ(mine: list[str] | str, theirs: object) -> bool:
    if isinstance(mine, list) and isinstance(theirs, list):
        return bool(mine and theirs) and not any(mark in theirs for mark in mine)
    # If only one side gives a name, the user is declaring a new version of the same application.
    return isinstance(mine, str) and isinstance(theirs, str) and mine != theirs


def _list_routes(routes: Iterable[Any], prefix: str) -> Iterator[tuple[str, Any]]:
    # FastAPI keeps included routers nested
    for route in getattr(sys.modules.get("fastapi.routing"), "iter_route_contexts", iter)(routes):
        path = prefix + (getattr(route, "path", None) or "")
        if (endpoint := getattr(route, "endpoint", None)) is not None:
            yield path, endpoint
        else:
            yield from _list_routes(getattr(route, "routes", None) or (), path)


def _find_package(function: object) -> str:
    module = str(getattr(function, "__module__", ""))
    if module in ("__main__", "__mp_main__"):  # a server may import the same file under its name
        module = Path(getattr(sys.modules[module], "__file__", "")).stem
    package = module.partition(".")[0]
    return "" if package in _FRAMEWORKS else package
