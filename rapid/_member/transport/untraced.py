"""Creates the servers and channels of members without the interceptors of tracing libraries.

OpenTelemetry, Sentry, ddtrace and Elastic APM replace the factories in ``grpc.aio`` for the whole process.
Their interceptors expect short calls: they break a member's streams, or keep a span open for each. The
modules that define the factories keep the originals, whichever library was imported first.
"""

import logging
from typing import Any

from rapid._base.grpc_import import grpc
from rapid._base.log import log


def _find_originals(**modules: str) -> list[Any]:
    """Return the factories of ``grpc.aio`` from their private modules, which tracing libraries don't patch.

    Fall back to the public factory, with a warning, if a release of gRPC has moved one.
    """
    found = {name: getattr(getattr(grpc.aio, module, None), name, None) for name, module in modules.items()}
    if missing := [f"grpc.aio.{modules[name]}.{name}" for name, factory in found.items() if factory is None]:
        reason = f"gRPC {grpc.__version__} lacks {', '.join(missing)}"
        log.report(logging.WARNING, "tracing libraries may intercept the member's streams", reason=reason)
    return [factory or getattr(grpc.aio, name) for name, factory in found.items()]


server, insecure_channel, secure_channel = _find_originals(
    server="_server", insecure_channel="_channel", secure_channel="_channel"
)
