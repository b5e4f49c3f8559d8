"""FastAPI's own telemetry gets each exception of a sharded request once, as it does without shards."""

import asyncio
from functools import partial
from itertools import product
from types import SimpleNamespace

import pytest
from fastapi import FastAPI
from opentelemetry import trace
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider, sampling
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from rapid.integrations.asgi.host import Host
from rapid.testing import virtual

from . import test_asgi
from .test_asgi import replicas
from .test_errors import EVENTS, USER, add_routes

pytest.importorskip("fastapi.telemetry")
logs = pytest.importorskip("opentelemetry.sdk.logs")

TRACE = 7
CASES = [*(("http", when) for when in ("now", "late", "afterwards", "streaming")), ("websocket", None)]


class Telemetry(logs.LogRecordProcessor):
    """Providers that are not global, and what they have received."""

    def __init__(self):
        self.errors, self.spans = [], InMemorySpanExporter()
        tracers = TracerProvider(sampling.DEFAULT_ON, Resource({}), shutdown_on_exit=False)
        tracers.add_span_processor(SimpleSpanProcessor(self.spans))
        loggers = logs.LoggerProvider(Resource({}), shutdown_on_exit=False)
        loggers.add_log_record_processor(self)
        self.config = {"tracer_provider": tracers, "logger_provider": loggers}

    def on_emit(self, record):
        found = record.log_record.attributes
        self.errors.append(
            (found["exception.type"], USER.get(), found["http.route"], record.log_record.trace_id)
        )

    def shutdown(self):
        pass

    def force_flush(self, timeout_millis=0):
        return True

    async def watch(self, replica, kind, path, is_sampled=True):
        """Serve one connection, and return its spans."""
        self.errors.clear(), self.spans.clear()
        headers = [(b"traceparent", b"00-%032x-%016x-%02x" % (TRACE, 1, is_sampled))]
        connection = replica.connect(kind, path, headers + EVENTS * path.endswith("streaming"))
        await asyncio.gather(connection.task, return_exceptions=True)
        await asyncio.sleep(2)
        return self.spans.get_finished_spans()


@pytest.fixture
def telemetry(monkeypatch):
    telemetry = Telemetry()
    monkeypatch.setattr(test_asgi, "FastAPI", partial(FastAPI, telemetry=telemetry.config))
    return telemetry


def mount(replica):
    inner = SimpleNamespace(app=test_asgi.FastAPI())
    add_routes(inner)
    replica.app.mount("", inner.app)


@pytest.mark.first_case
@pytest.mark.parametrize("routes", [add_routes, mount])
@pytest.mark.parametrize("traces", ["sampled", "dropped", "off"])
@virtual
async def test_an_exception_is_logged_once_with_its_user_route_and_trace(network, telemetry, routes, traces):
    telemetry.config["tracing"] = traces != "off"
    async with replicas(network, routes=routes, redirect=False, timeout=5) as (a, b):
        for replica, (kind, when) in product((a, b), CASES):
            spans = await telemetry.watch(replica, kind, f"/t/{b.key}/fail/{when}", traces == "sampled")
            case, trace_id = (replica.name, when), 0 if traces == "off" else TRACE
            assert telemetry.errors == [("KeyError", when, "/t/{key}/fail/{when}", trace_id)], case
            assert not any(span.events for span in spans), case
            assert sum(span.kind is trace.SpanKind.SERVER for span in spans) == (traces == "sampled"), case


@virtual
async def test_the_exception_of_a_handler_does_not_hide_that_of_the_endpoint(network, telemetry):
    async with replicas(network, routes=add_routes) as (a, b):
        for replica in (a, b):
            await telemetry.watch(replica, "http", f"/t/{b.key}/fail/twice")
            assert [error[0] for error in telemetry.errors] == ["KeyError", "ValueError"]


@pytest.mark.parametrize("is_local", [False, True])
@virtual
async def test_an_exception_in_the_clean_up_of_a_cancelled_request_is_logged(network, telemetry, is_local):
    async def wait():
        try:
            await asyncio.Future()
        finally:
            raise KeyError("planted")

    async with replicas(network, routes=lambda one: one.app.get("/t/{key}/wait/long")(wait)) as (a, b):
        request = asyncio.create_task(telemetry.watch(b if is_local else a, "http", f"/t/{b.key}/wait/long"))
        await asyncio.sleep(0.5)
        network.partition([a.cluster], [b.cluster])
        await network.until(lambda: not b.cluster.lease.valid)
        network.heal()
        await request
    assert [error[0] for error in telemetry.errors] == ["KeyError"]


@pytest.mark.parametrize("routes", [add_routes, mount])
@virtual
async def test_without_a_log_the_span_on_the_owner_has_the_exception(network, telemetry, routes):
    del telemetry.config["logger_provider"]
    async with replicas(network, routes=routes) as (a, b):
        child, server = await telemetry.watch(a, "http", f"/t/{b.key}/fail/now")
    assert ([one.name for one in child.events], child.parent.span_id) == (
        ["exception"],
        server.context.span_id,
    )


@virtual
async def test_an_excluded_request_stays_excluded(network, telemetry):
    telemetry.config["exclude"] = lambda scope: "/fail/" in scope["path"]
    async with replicas(network, routes=mount) as (a, b):
        for replica in (a, b):
            assert not await telemetry.watch(replica, "http", f"/t/{b.key}/fail/now")
            assert not telemetry.errors


def test_a_fastapi_with_other_internals_is_reported(caplog):
    app = FastAPI()
    Host(app)
    assert not caplog.records
    del app._native_telemetry
    Host(app)
    assert "_native_telemetry" in caplog.text
