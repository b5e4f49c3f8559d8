"""The neighbours, and the settings that keep each of them on loopback."""

import os
from dataclasses import dataclass, field

from tests.support.processes import ROOT

ENVIRONMENTS = ROOT / "build" / "neighbours"
PROGRAMS = ROOT / "tests/real/neighbours/programs"
RECIPES = ("tests/real/neighbours/recipes.py",)


@dataclass(frozen=True)
class Neighbour:
    packages: str
    launcher: str = ""
    """The command that runs Python under it. Without one, its function in programs/setups.py runs first."""
    variables: dict[str, str] = field(default_factory=dict)
    """Names in braces stand for the collector's addresses."""
    traces: tuple[str, ...] = ()
    """The methods of the service's own gRPC servers that must have spans."""
    at_start: str = ""
    """A line for a .pth file in its environment."""
    exits_at_sigterm: bool = False
    """Whether it turns SIGTERM into an ordinary exit, which uvicorn logs with a traceback."""
    keeps_samples: bool = False
    """Whether it keeps objects for all code that runs, with or without a member."""
    follows_requests: bool = False
    """Whether ShardMiddleware continues its traces on the owner."""
    checks: tuple[str, ...] = ("tests/real/neighbours/checks.py",)
    """The files with its tests."""
    extra: str = "fastapi"


BOTH = ("Threaded", "Async")
OPENTELEMETRY = {
    "OTEL_BSP_SCHEDULE_DELAY": "100",
    "OTEL_METRICS_EXPORTER": "none",
    "OTEL_LOGS_EXPORTER": "none",
    "OTEL_BSP_MAX_QUEUE_SIZE": "16384",
}
DATADOG = {
    "DD_TRACE_AGENT_URL": "http://{http}",
    "DD_DOGSTATSD_URL": "udp://{udp}",
    "DD_TRACE_API_VERSION": "v0.4",
    "DD_INSTRUMENTATION_TELEMETRY_ENABLED": "false",
    "DD_REMOTE_CONFIGURATION_ENABLED": "false",
    "DD_CRASHTRACKING_ENABLED": "false",
}

NEIGHBOURS = {
    "opentelemetry": Neighbour(
        "opentelemetry-distro opentelemetry-exporter-otlp-proto-grpc "
        + " ".join(
            f"opentelemetry-instrumentation-{name}"
            for name in (
                "asyncio",
                "fastapi",
                "grpc",
                "logging",
                "sqlite3",
                "starlette",
                "threading",
                "urllib",
            )
        ),
        "opentelemetry-instrument python",
        OPENTELEMETRY | {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://{grpc}"},
        BOTH,
        follows_requests=True,
    ),
    "sentry": Neighbour("sentry-sdk", "", {"SENTRY_DSN": "http://key@{http}/1"}, BOTH, follows_requests=True),
    "ddtrace": Neighbour("ddtrace", "ddtrace-run python", DATADOG, BOTH),
    "newrelic": Neighbour(
        "newrelic",
        "newrelic-admin run-program python",
        {
            "NEW_RELIC_CONFIG_FILE": str(ROOT / "tests/real/neighbours/newrelic.ini"),
            "NEW_RELIC_PORT": "{https_port}",
            "NEW_RELIC_OTLP_PORT": "{https_port}",
            "NEW_RELIC_CA_BUNDLE_PATH": "{certificate}",
        },
        ("Threaded",),  # it has no instrumentation for grpc.aio
        # no setting keeps it from finding its own address by a route to a public one
        at_start="import newrelic.common.system_info as info; info._nr_cached_ip_address = []",
    ),
    "elastic": Neighbour(
        "elastic-apm",
        "",
        {
            "ELASTIC_APM_SERVER_URL": "http://{http}",
            "ELASTIC_APM_SERVICE_NAME": "service",
            "ELASTIC_APM_CLOUD_PROVIDER": "none",
            "ELASTIC_APM_CENTRAL_CONFIG": "false",
            "ELASTIC_APM_METRICS_INTERVAL": "0s",
            "ELASTIC_APM_API_REQUEST_TIME": "1s",
        },
        BOTH,
    ),
    "logfire": Neighbour(
        "logfire[fastapi] opentelemetry-instrumentation-grpc",
        "",
        OPENTELEMETRY
        | {
            "LOGFIRE_SEND_TO_LOGFIRE": "false",
            "LOGFIRE_BASE_URL": "http://{http}",
            "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://{http}/v1/traces",
        },
        ("Async",),
    ),
    "ddtrace_profiler": Neighbour("ddtrace", "", DATADOG),
    "coverage": Neighbour("coverage"),
    "debugpy": Neighbour("debugpy", "", {"PYDEVD_DISABLE_FILE_VALIDATION": "1"}),
    "memray": Neighbour("memray"),
    "pyinstrument": Neighbour("pyinstrument", keeps_samples=True),
    "viztracer": Neighbour("viztracer", exits_at_sigterm=True),
    "yappi": Neighbour("yappi", keeps_samples=True),
}

TOOLS = NEIGHBOURS | {
    "sentry2": Neighbour("sentry-sdk<3 hypercorn", checks=RECIPES),
    "celery": Neighbour("celery", checks=RECIPES),
    "dask": Neighbour(
        "distributed",
        # it too would find its own address by a route to a public one
        at_start="import distributed.utils as utils; utils._get_ip = lambda *_, **__: '127.0.0.1'",
        checks=RECIPES,
    ),
    "trio": Neighbour("trio", checks=RECIPES),
}
"""The environments of ``make neighbours``. recipes.py also uses those of Sentry and OpenTelemetry."""
FURTHER = [name for name in NEIGHBOURS if name not in ("opentelemetry", "sentry")]
"""These only repeat checks.py under other tools, before a release."""

HOSTS = Neighbour(
    "gevent eventlet gunicorn uvloop freezegun time-machine sentry-sdk coverage debugpy ipykernel flask "
    "django fastapi pyuwsgi",  # the last is uWSGI's own build as a wheel, which needs no compiler
    checks=tuple(sorted(map(str, (ROOT / "tests/real/hosts").glob("check_*.py")))),
    extra="kubernetes",
)
"""The one environment of ``make hosts``."""
CATALOGUE = TOOLS | {"hosts": HOSTS}


def make_variables(name, home):
    """Return the variables of a program. It inherits none: a developer's may name a real collector."""
    return {"PATH": f"{ENVIRONMENTS / name}/bin:{os.defpath}", "HOME": str(home), "PYTHONFAULTHANDLER": "1"}
