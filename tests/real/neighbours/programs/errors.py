"""errors.py TOOL SERVER: fail sharded requests in each way, and print what the tool has got, as JSON.

A request's path is /users/KEY/HOW/USER, and its exception's message is USER. Nothing leaves the process.
"""

import asyncio
import json
import logging
import socket
import sys
import tempfile
import threading
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import count, product

from fastapi import BackgroundTasks, FastAPI
from fastapi.responses import Response, StreamingResponse

import rapid
from rapid._base.log import flush, log
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import lifespan

TOOL, SERVER = sys.argv[1:]
result = {"users": [], "sampled": [], "errors": [], "server_spans": [], "handled": []}


class Sentry:
    def __init__(self, **options):
        import sentry_sdk
        from sentry_sdk.integrations.logging import LoggingIntegration

        class Local(sentry_sdk.transport.Transport):
            capture_envelope = self.read

        self.sdk, self.flush = sentry_sdk, sentry_sdk.flush
        # local variables take most of an error's time
        if sentry_sdk.VERSION.startswith("2."):
            options["include_local_variables"] = False
        else:
            options["data_collection"] = {"stack_frame_variables": False}
            options["integrations"] = [LoggingIntegration(event_level=logging.ERROR)]  # the default of 2
        sentry_sdk.init("http://key@127.0.0.1:9/1", transport=Local, traces_sample_rate=0.5, **options)

    def read(self, envelope):
        for item in envelope.items:
            found = item.payload.json
            if item.type == "event":
                message = found["exception"]["values"][-1]["value"] if "exception" in found else None
                result["errors"].append(
                    [message or found["logentry"]["message"], found.get("user", {}).get("id")]
                )
            elif item.type == "transaction" and found["contexts"]["trace"]["op"] == "http.server":
                result["server_spans"].append(int(found["contexts"]["trace"]["trace_id"], 16))
            elif item.type == "span":
                for span in found["items"]:
                    if span["attributes"].get("sentry.op", {}).get("value") == "http.server":
                        result["server_spans"].append(int(span["trace_id"], 16))

    def set_user(self, user):
        self.sdk.set_user({"id": user})

    def instrument(self, app):
        pass


class OpenTelemetry:
    """Its instrumentation of FastAPI, with a provider that is not global. A user is known by the trace."""

    def __init__(self):
        from opentelemetry.sdk.trace import TracerProvider, sampling
        from opentelemetry.sdk.trace.export import SimpleSpanProcessor
        from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

        self.provider, self.spans = TracerProvider(sampling.ALWAYS_ON), InMemorySpanExporter()
        self.provider.add_span_processor(SimpleSpanProcessor(self.spans))

    def set_user(self, user):
        pass

    def instrument(self, app):
        from opentelemetry.instrumentation.fastapi import FastAPIInstrumentor

        FastAPIInstrumentor.instrument_app(app, tracer_provider=self.provider)

    def flush(self):
        for span in self.spans.get_finished_spans():
            for event in span.events:
                user = result["users"][span.context.trace_id - 1]
                result["errors"].append([event.attributes["exception.message"], user])


def create_app(layout, folder, states, timed_out):
    seeds, settings = rapid.discovery.directory(folder), rapid.Settings(lease=30)
    app = inner = FastAPI(
        lifespan=lifespan(lambda: rapid.Cluster("127.0.0.1:0", seeds=seeds, settings=settings))
    )
    if layout == "mounted":
        app.mount("", inner := FastAPI())

    @app.exception_handler(Exception)
    async def answer(request, error):
        result["handled"].append(request.url.path.rpartition("/")[2])
        return Response(status_code=500)

    @inner.get("/users/{key}/{how}/{user}")
    async def misbehave(how: str, user: str, tasks: BackgroundTasks):
        async def fail():
            raise ValueError(user)

        async def events():
            yield "data: 1\n\n"
            await fail()

        tool.set_user(user)
        if how == "afterwards":
            return tasks.add_task(fail)
        if how == "streaming":
            return StreamingResponse(events(), media_type="text/event-stream")
        if how == "late":
            await timed_out.wait()
        return await fail()

    tool.instrument(app)
    options = {"key": "/users/{key}", "shards": 2, "even": True, "timeout": 5}
    if layout == "wrapped":
        app = ShardMiddleware(app, name="http", **options)
    else:
        app.add_middleware(ShardMiddleware, name="http", **options)

    async def run(scope, receive, send):
        if scope["type"] == "lifespan":
            states.append(scope["state"])
        await app(scope, receive, send)

    return run


@asynccontextmanager
async def serve(app):
    listener, stop = socket.create_server(("127.0.0.1", 0)), asyncio.Event()
    port = listener.getsockname()[1]
    if SERVER == "hypercorn":
        import hypercorn.asyncio

        config = hypercorn.Config.from_mapping(bind=f"fd://{listener.detach()}")
        task = asyncio.create_task(hypercorn.asyncio.serve(app, config, shutdown_trigger=stop.wait))
        yield port
        stop.set()
    else:
        import uvicorn

        server = uvicorn.Server(uvicorn.Config(app, log_level="warning"))
        task = asyncio.create_task(server.serve([listener]))
        yield port
        server.should_exit = True
    await task


async def request(port, key, how, case, is_sampled):
    result["users"].append(user := f"{case}-{how}-{is_sampled}")
    trace = len(result["users"])
    result["sampled"] += [trace] * is_sampled
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    lines = [f"GET /users/{key}/{how}/{user} HTTP/1.1", "host: shop", "connection: close"]
    lines += [
        f"sentry-trace: {trace:032x}-{1:016x}-{is_sampled}",
        f"traceparent: 00-{trace:032x}-{1:016x}-01",
    ]
    lines += ["accept: text/event-stream"] * (how == "streaming")
    writer.write("\r\n".join([*lines, "", ""]).encode())
    if (SERVER, how) == ("hypercorn", "streaming"):  # it leaves any application's unfinished response open
        await until(lambda: user in result["handled"])
    else:
        await reader.read()
    writer.close()


async def until(condition):
    while not condition():  # noqa: ASYNC110 - nothing signals these
        await asyncio.sleep(0.05)


async def fail_requests(layout):
    async with AsyncExitStack() as stack:
        folder, states, ports = stack.enter_context(tempfile.TemporaryDirectory()), [], {}
        timed_out = asyncio.Event()
        for way in ("local", "forwarded"):
            ports[way] = await stack.enter_async_context(serve(create_app(layout, folder, states, timed_out)))
            await until(lambda: len(states) == len(ports) and "shards" in states[-1])
        await until(lambda: all(len(state["shards"].running) == 1 for state in states))
        shards = states[0]["shards"]
        key = next(key for key in map(str, count()) if shards.shard_of(key) in shards.running)
        cases = product(ports, ("late", "now", "afterwards", "streaming"), (0, 1))
        await asyncio.gather(
            *(request(ports[way], key, how, f"{layout}-{way}", one) for way, how, one in cases)
        )
        timed_out.set()


def log_for_successive_users():
    """One thread works for several users in turn, while a slow handler holds up the library's log."""
    may_go_on, handler = threading.Event(), logging.Handler()
    handler.emit = lambda record: may_go_on.wait()
    logging.getLogger("rapid").addHandler(handler)
    for user in ("ann", "bob"):
        result["users"].append(user)
        tool.set_user(user)
        log.error("a job failed", exc_info=ValueError(user))
    may_go_on.set()


async def main():
    for layout in ("plain", "mounted", "wrapped"):
        await fail_requests(layout)


logging.basicConfig(filename="application.log")
tool = {"sentry": Sentry, "streamed": lambda: Sentry(trace_lifecycle="stream"), "otel": OpenTelemetry}[TOOL]()
asyncio.run(main())
if TOOL != "otel":
    log_for_successive_users()
flush(60)
tool.flush()
print(json.dumps(result))
