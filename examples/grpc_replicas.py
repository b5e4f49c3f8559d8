"""Replicas of a grpc.aio service that find and call each other. Start several, and stop any with Ctrl-C:

python examples/grpc_replicas.py 127.0.0.1:7400
python examples/grpc_replicas.py 127.0.0.1:7401 127.0.0.1:7400
"""

import asyncio
import signal
import sys
from contextlib import suppress

import grpc

import rapid
from rapid.integrations.grpc_channel import FollowingChannel


async def greet_others(cluster: rapid.Cluster) -> None:
    async with FollowingChannel(cluster, "grpc", where=lambda m: m.endpoint != cluster.endpoint) as channel:
        hello = channel.unary_unary("/Greeter/Hello")  # or a generated stub: GreeterStub(channel).Hello
        while True:
            try:
                # the replicas take turns; while there is no other, the call waits for one
                answer = await hello(str(cluster.endpoint).encode(), wait_for_ready=True, timeout=10)
                print(answer.decode(), flush=True)
            except grpc.aio.AioRpcError as error:
                print(f"no answer: {error.details()}", flush=True)
            await asyncio.sleep(0.5)


async def main(listen: str, *seeds: str) -> None:
    async def hello(request: bytes, context: object) -> bytes:
        return f"{cluster.endpoint} greets {request.decode()} in view {cluster.view.version}".encode()

    server = grpc.aio.server()
    methods = {"Hello": grpc.unary_unary_rpc_method_handler(hello)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Greeter", methods)])
    port = server.add_insecure_port(f"{listen.rpartition(':')[0]}:0")
    async with rapid.Cluster(listen, seeds=seeds) as cluster:
        stop, loop = asyncio.Event(), asyncio.get_running_loop()
        signal.signal(signal.SIGTERM, lambda *_: loop.call_soon_threadsafe(stop.set))
        # join first, so that handlers can use the view; publish the port once the server answers
        await server.start()
        try:
            await cluster.update(set={"grpc": str(port)})
            print(f"{cluster.endpoint} has joined", flush=True)
            async with asyncio.TaskGroup() as tasks:
                greeting = tasks.create_task(greet_others(cluster))
                await stop.wait()
                greeting.cancel()
        finally:
            with suppress(rapid.WaitTimeout):  # an update needs the quorum
                await cluster.update(remove=["grpc"], timeout=2)
            await asyncio.sleep(1)  # a busy caller sees the new view a moment later
            await server.stop(grace=5)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    try:
        with suppress(KeyboardInterrupt):
            asyncio.run(main(*sys.argv[1:]))
    except rapid.RapidError as problem:
        sys.exit(f"{problem}")
