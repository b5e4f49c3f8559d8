"""Serves echo.proto in a member. As a program, it takes the seed and the grace period of its stop."""

import asyncio
import signal
import sys
from collections import Counter
from contextlib import asynccontextmanager

import grpc

import rapid

LOCAL = rapid.Settings.local()
arrived = Counter()


async def answer(request, context):
    if request.text.startswith("hang"):
        arrived[request.text] += 1
        await asyncio.Future()
    if request.text.startswith("count "):
        request.text = str(arrived[request.text.removeprefix("count ")])
    context.set_trailing_metadata(context.invocation_metadata())
    if request.text == "refuse":
        await context.abort(grpc.StatusCode.NOT_FOUND, "no such thing")
    return request


class Echo:
    async def UnaryUnary(self, request, context):  # noqa: N802 - the name in echo.proto
        return await answer(request, context)

    async def UnaryStream(self, request, context):  # noqa: N802 - the name in echo.proto
        yield await answer(request, context)

    async def StreamUnary(self, requests, context):  # noqa: N802 - the name in echo.proto
        return await answer(await anext(requests), context)

    async def StreamStream(self, requests, context):  # noqa: N802 - the name in echo.proto
        yield await answer(await anext(requests), context)


@asynccontextmanager
async def serve(services, seed, port=0, grace=None):
    """Yield the port. ``services`` is the generated module."""
    server = grpc.aio.server(options=[("grpc.http2.max_ping_strikes", 0)])
    services.add_EchoServicer_to_server(Echo(), server)
    port = server.add_insecure_port(f"127.0.0.1:{port}")
    await server.start()
    try:
        async with rapid.Cluster(
            "127.0.0.1:0", seeds=[seed], votes=False, settings=LOCAL, metadata={"grpc": str(port)}
        ):
            yield port
    finally:
        await server.stop(grace)


async def main(seed, grace):
    import echo_pb2_grpc

    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    async with serve(echo_pb2_grpc, seed, grace=float(grace)) as port:
        print(port, flush=True)
        await stop.wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
