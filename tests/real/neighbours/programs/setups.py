"""Sets up each neighbour as an application would. A function may return an ASGI middleware."""

import asyncio
import atexit
import os
import sys
from functools import partial
from importlib import import_module

wrap = None


def set_up():
    global wrap
    wrap = globals()[os.environ["NEIGHBOUR"]]()


def set_user(name):
    if sentry_sdk := sys.modules.get("sentry_sdk"):
        sentry_sdk.set_user({"id": name})
    else:
        import_module("opentelemetry.trace").get_current_span().set_attribute("user.id", name)


def capture(error):
    import_module("sentry_sdk").capture_exception(error)


def opentelemetry():
    from opentelemetry.instrumentation.asgi import OpenTelemetryMiddleware
    from opentelemetry.instrumentation.auto_instrumentation import initialize

    initialize(swallow_exceptions=False)
    return OpenTelemetryMiddleware


def sentry():
    import sentry_sdk
    from sentry_sdk.integrations.asyncio import AsyncioIntegration
    from sentry_sdk.integrations.grpc import GRPCIntegration

    # task_spans would give each task of the application's loop a span, such as each call of a handler
    on_loop = [AsyncioIntegration(task_spans=False)] if asyncio._get_running_loop() else []
    sentry_sdk.init(
        traces_sample_rate=1.0,
        shutdown_timeout=30,
        transport_queue_size=10_000,
        data_collection={"stack_frame_variables": False},  # they take most of an error's time
        integrations=[GRPCIntegration(), *on_loop],
    )


def ddtrace():
    import_module("ddtrace.auto")
    return import_module("ddtrace.contrib.asgi").TraceMiddleware


def newrelic():
    from newrelic import agent

    agent.initialize()
    agent.register_application()
    return agent.ASGIApplicationWrapper


def elastic():
    import elasticapm
    from elasticapm.contrib.asgi import ASGITracingMiddleware

    client = elasticapm.Client()
    elasticapm.instrument()
    return partial(ASGITracingMiddleware, client=client)


def logfire():
    import logfire
    from opentelemetry.instrumentation.grpc import GrpcAioInstrumentorClient, GrpcAioInstrumentorServer

    logfire.configure(send_to_logfire=False, console=False, distributed_tracing=True)
    GrpcAioInstrumentorClient().instrument()
    GrpcAioInstrumentorServer().instrument()
    return logfire.instrument_asgi


def ddtrace_profiler():
    import_module("ddtrace.profiling.auto")


def coverage():
    from coverage import Coverage

    measure = Coverage(data_suffix=True, auto_data=True, source_pkgs=["rapid"])
    measure.set_option("run:sigterm", True)
    measure.start()


def debugpy():
    import_module("debugpy").listen(("127.0.0.1", 0))


def memray():
    tracker = import_module("memray").Tracker(f"{os.getpid()}.memray")
    tracker.__enter__()
    atexit.register(tracker.__exit__, None, None, None)


def pyinstrument():
    import_module("pyinstrument").Profiler().start()
    atexit.register(sys.setprofile, None)  # it cannot sample the end of the interpreter


def viztracer():
    tracer = import_module("viztracer").VizTracer(tracer_entries=1000, pid_suffix=True, verbose=0)
    tracer.register_exit()
    tracer.start()


def yappi():
    import_module("yappi").start()
