"""Members do not use the factories of grpc.aio, which tracing libraries replace."""

import pytest

from tests.support.markers import SLOW
from tests.support.processes import run_python

PROGRAM = """
import asyncio, secrets, sys
import grpc.aio

def traced(*args, **kwargs):
    raise AssertionError("a member has used a traced factory")

grpc.aio.server = grpc.aio.insecure_channel = grpc.aio.secure_channel = traced

import rapid

async def main(tls):
    async with rapid.Cluster("127.0.0.1:0", tls=tls) as a, rapid.messages(a, "echo", lambda _, data: data):
        async with rapid.Cluster("127.0.0.1:0", seeds=[a.endpoint], tls=tls) as b:
            async with rapid.messages(b, "echo") as peers:
                print((await peers.call(a.endpoint, b"hello")).decode())

asyncio.run(main(rapid.TLS.from_secret(secrets.token_hex(32)) if sys.argv[1] else None))
assert grpc.aio.server is grpc.aio.insecure_channel is grpc.aio.secure_channel is traced
"""


@pytest.mark.parametrize("tls", ["", pytest.param("tls", marks=SLOW)])
def test_members_join_and_call_while_the_factories_are_replaced(tls):
    assert run_python("-c", PROGRAM, tls, timeout=100).stdout == "hello\n"
