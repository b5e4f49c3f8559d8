"""A sharded request has its own context and trace, and its exception is reported once.

tests/real/neighbours checks the same with Sentry, and with OpenTelemetry's instrumentation of FastAPI.
"""

import asyncio
import io
import logging
from collections import Counter
from contextvars import ContextVar
from itertools import product
from types import FunctionType

import fastapi
import pytest
from fastapi import APIRouter, BackgroundTasks, FastAPI, WebSocket
from fastapi.responses import JSONResponse, StreamingResponse
from opentelemetry import metrics, trace
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from starlette.background import BackgroundTask
from starlette.routing import Mount, Route

from rapid._base.log import log
from rapid.errors import WireError
from rapid.integrations.asgi import accepts_events
from rapid.integrations.asgi.failures import report
from rapid.integrations.asgi.messages import decode_request, encode_request
from rapid.integrations.asgi.tracing import find_route
from rapid.testing import virtual

from .test_asgi import Connection, replicas

USER = ContextVar("user", default=None)
EVENTS = [(b"accept", b"text/event-stream")]


def add_routes(replica):
    app = replica.app

    @app.exception_handler(Exception)
    async def answer(request, error):
        if request.url.path.endswith("/twice"):
            raise ValueError("in the handler")
        return JSONResponse([USER.get(), trace.get_current_span().get_span_context().trace_id], 500)

    async def fail():
        raise KeyError("planted")

    @app.get("/t/{key}/fail/{when}")
    async def misbehave(when: str, tasks: BackgroundTasks):
        async def events():
            yield "data: 1\n\n"
            await fail()

        assert USER.get() is None
        USER.set(when)
        if when == "afterwards":
            return tasks.add_task(fail)
        if when == "streaming":
            return StreamingResponse(events(), media_type="text/event-stream")
        await asyncio.sleep(6 if when == "late" else 0)
        return await fail()

    @app.websocket("/t/{key}/fail/{when}")
    async def talk(websocket: WebSocket):
        await websocket.accept()
        await fail()


@pytest.fixture
def spans(monkeypatch):
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer", provider.get_tracer)  # the global provider cannot be unset
    return exporter


async def serve(replica, kind, path, headers):
    """Serve one connection in a server span. Return the messages, and the exceptions for the server's log."""
    raised = []

    async def traced(scope, receive, send):
        try:
            with trace.get_tracer("server").start_as_current_span("unnamed", kind=trace.SpanKind.SERVER):
                await replica._serve(scope, receive, send)
        except Exception as error:
            raised.append(error)

    scope = {"type": kind, "method": "GET", "path": path, "query_string": b"", "headers": headers}
    connection = Connection(traced, scope, "websocket.connect" if kind == "websocket" else "http.request")
    await connection.task
    return [connection.outbox.get_nowait() for _ in range(connection.outbox.qsize())], raised


@virtual
async def test_an_exception_reaches_the_trace_and_the_log_once(network, spans, caplog):
    cases = [("http", when, [], status) for when, status in {"now": 500, "twice": 500, "late": 504}.items()]
    cases += [
        ("http", "afterwards", [], 200),
        ("http", "streaming", EVENTS, 200),
        ("websocket", "now", [], None),
    ]
    async with replicas(network, routes=add_routes, redirect=False, timeout=5) as (a, b):
        for replica in (a, b):
            for kind, when, headers, status in cases:
                spans.clear(), caplog.clear()
                sent, raised = await serve(replica, kind, f"/t/{b.key}/fail/{when}", headers)
                await asyncio.sleep(2)
                case, finished = (replica.name, kind, when), spans.get_finished_spans()
                if case != ("b", "http", "twice"):  # there the server answers
                    assert sent[0].get("status") == status, case
                assert len(raised + [one for one in caplog.records if one.exc_info]) == 1, case
                assert [event.name for span in finished for event in span.events] == ["exception"], case
                assert len({span.context.trace_id for span in finished}) == 1, case
                (server,) = (span for span in finished if span.kind is trace.SpanKind.SERVER)
                assert server.name == "GET /t/{key}/fail/{when}", case
                if replica is a:
                    (child,) = (span for span in finished if span.events)
                    assert (child.name, child.parent.span_id) == (server.name, server.context.span_id), case
                if case == ("a", "http", "now"):  # the handler runs in the request's context
                    assert sent[1]["body"] == b'["now",%d]' % server.context.trace_id


@virtual
async def test_the_metrics_of_fastapi_have_the_route_once(network, monkeypatch):
    if not hasattr(fastapi, "telemetry"):
        pytest.skip("this FastAPI has no telemetry of its own")
    provider = MeterProvider([reader := InMemoryMetricReader()], Resource({}))  # detection needs threads
    monkeypatch.setattr(metrics, "get_meter_provider", lambda: provider)
    async with replicas(network) as (a, b):
        await a.client.post(f"/t/{b.key}")
    found = reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics
    (point,) = next(one.data.data_points for one in found if one.name == "http.server.request.duration")
    assert (point.count, point.attributes["http.route"]) == (1, "/t/{key}")


@virtual
async def test_each_middleware_runs_once(network, spans):
    runs = Counter()

    def count(name):
        def wrap(app):
            async def run(scope, receive, send):
                runs[name] += scope["type"] == "http"
                await app(scope, receive, send)

            return run

        return wrap

    def add_middleware(replica):
        add_routes(replica)
        replica.app.add_middleware(count("inner"))

    async with replicas(network, routes=add_middleware) as (a, b):
        for replica in (a, b):
            await serve(replica, "http", f"/t/{b.key}/fail/now", [])
    assert runs == {"inner": 2}


@pytest.mark.parametrize("library", ["nowhere", "console", "elsewhere"])
def test_the_console_of_the_server_shows_an_exception_once(monkeypatch, capsys, library):
    other = io.StringIO()
    handlers = {"console": [logging.StreamHandler()], "elsewhere": [logging.StreamHandler(other)]}
    for name, own in {"uvicorn.error": [logging.StreamHandler()], "rapid": handlers.get(library, [])}.items():
        monkeypatch.setattr(logging.getLogger(name), "handlers", own)
        monkeypatch.setattr(logging.getLogger(name), "propagate", False)
        monkeypatch.setattr(logging.getLogger(name), "level", logging.ERROR)
    report(KeyError("planted"), {"method": "GET", "path": "/t/ann"})
    assert capsys.readouterr().err.count("KeyError: 'planted'") == 1
    assert other.getvalue().count("KeyError: 'planted'") == (library == "elsewhere")


@pytest.mark.parametrize(
    ("path", "route"), [("/v1/t/ann", "/v1/t/{key}"), ("/old/t/ann", "/old/t/{name}"), ("/t/ann", None)]
)
def test_a_route_is_found_below_routers_and_mounts(path, route):
    app, router = FastAPI(routes=[Mount("/old", routes=[Route("/t/{name}", lambda _: None)])]), APIRouter()
    router.get("/t/{key}")(lambda key: None)
    app.include_router(router, prefix="/v1")
    assert find_route(app.routes, {"type": "http", "method": "GET", "path": path, "headers": []}) == route


@pytest.mark.parametrize(
    "wrong",
    [{"trace": []}, {"trace": {"sentry": 1}}, {"trace": {"sentry": {"a": 1}}}, {"missing": {"state": 1}}],
)
def test_a_malformed_trace_or_list_of_missing_values_is_refused(wrong):
    with pytest.raises(WireError):
        decode_request(encode_request({"path": "/", "headers": []}, b"", tunnel=1, **wrong))


@virtual
async def test_the_handler_gets_every_exception_once_with_the_context_of_its_request(network):
    seen = []

    def authenticate(app):
        async def run(scope, receive, send):
            if scope["type"] == "http":
                scope["state"]["user"] = "ann"
            await app(scope, receive, send)

        return run

    def add_handler(replica):
        add_routes(replica)
        replica.app.add_middleware(authenticate)

        @replica.app.exception_handler(Exception)
        async def answer(request, error):
            seen.append((USER.get(), getattr(request.state, "user", None), type(error)))
            return JSONResponse("handled", 500)

    statuses = {"now": 500, "late": 504, "afterwards": 200, "streaming": 200}
    for stream in (None, accepts_events):
        async with replicas(network, routes=add_handler, redirect=False, timeout=5, stream=stream) as (a, b):
            for replica, (when, status) in product((a, b), statuses.items()):
                case, headers = (stream, replica.name, when), EVENTS if when == "streaming" else []
                sent, _ = await serve(replica, "http", f"/t/{b.key}/fail/{when}", headers)
                await asyncio.sleep(2)
                assert seen == [(when, "ann", KeyError)], case
                assert [one["status"] for one in sent if "status" in one] == [status], case
                assert any(b"handled" in one.get("body", b"") for one in sent) == (when == "now"), case
                seen.clear()


@virtual
async def test_an_exception_that_the_span_of_a_background_task_has_is_not_recorded_again(
    network, spans, monkeypatch
):
    async def traced_call(self):
        with tracer.start_as_current_span("BackgroundTask"):  # noqa: F821 - it gets the globals below
            await self.func()

    # what OpenTelemetry's instrumentation of FastAPI installs
    module = {"__name__": "opentelemetry.instrumentation.fastapi", "tracer": trace.get_tracer("fastapi")}
    monkeypatch.setattr(BackgroundTask, "__call__", FunctionType(traced_call.__code__, module))
    async with replicas(network, routes=add_routes) as (a, b):
        await serve(a, "http", f"/t/{b.key}/fail/afterwards", [])
    assert [span.name for span in spans.get_finished_spans() for _ in span.events] == ["BackgroundTask"]


@pytest.mark.parametrize("stream", [None, accepts_events])
@pytest.mark.parametrize("is_local", [False, True])
@virtual
async def test_a_504_after_a_lapse_of_the_lease_is_explained(network, monkeypatch, stream, is_local):
    printed = []  # what appears without any configuration of logging
    monkeypatch.setattr(log, "report", lambda level, event, **fields: printed.append((event, fields)))

    def add_slow(replica):
        replica.app.get("/t/{key}/wait/long")(asyncio.Event().wait)

    async with replicas(network, routes=add_slow, redirect=False, stream=stream) as (a, b):
        path, headers = f"/t/{b.key}/wait/long", EVENTS if stream else []
        requests = asyncio.gather(*(serve(b if is_local else a, "http", path, headers) for _ in range(3)))
        await asyncio.sleep(0.5)
        network.partition([a.cluster], [b.cluster])
        await network.until(lambda: not b.cluster.lease.valid)
        network.heal()
        assert [sent[0]["status"] for sent, _ in await requests] == [504] * 3
        (fields,) = (fields for event, fields in printed if event == "a sharded request got status 504")
        assert fields["path"] == path
        assert "lease" in fields["reason"] + fields["remedy"]


@virtual
async def test_a_504_after_a_crash_names_that_cause_first(network):
    def add_slow(replica):
        replica.app.get("/t/{key}/wait/long")(asyncio.Event().wait)

    async with replicas(network, routes=add_slow, redirect=False) as (a, b):
        request = asyncio.create_task(serve(a, "http", f"/t/{b.key}/wait/long", []))
        await asyncio.sleep(0.5)
        await network.crash(b.cluster)
        assert (await request)[0][0]["status"] == 504
    (fields,) = (entry.fields for entry in network.events if "status 504" in entry.event)
    assert "crashed" in fields["remedy"].split(".")[0]
