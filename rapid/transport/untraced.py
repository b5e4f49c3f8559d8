"""Creates the servers and channels of members without the interceptors of tracing libraries.

OpenTelemetry, Sentry, ddtrace and Elastic APM replace the factories in ``grpc.aio`` for the whole process.
Their interceptors expect short calls: they break a member's streams, or keep a span open for each. The
modules that define the factories keep the originals, whichever library was imported first.
"""

from __future__ import annotations

from typing import Any

from rapid.grpc_import import grpc


def _find_original(module: str, name: str) -> Any:
    """Return a factory from its private module, or the public one if a release of gRPC has moved it."""
    return getattr(getattr(grpc.aio, module, None), name, None) or getattr(grpc.aio, name)


server = _find_original("_server", "server")
insecure_channel = _find_original("_channel", "insecure_channel")
secure_channel = _find_original("_channel", "secure_channel")
