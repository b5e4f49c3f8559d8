"""Where a private name of gRPC or signal is gone, the library says so once and otherwise works."""

import pytest

from tests.support.processes import run_python

MEMBERS = """
import asyncio, os, signal, rapid, rapid.testing

async def meet():
    options = {"settings": rapid.Settings.local()}
    async with rapid.Cluster("127.0.0.1:0", **options) as a:
        async with rapid.Cluster("127.0.0.1:0", seeds=[a.endpoint], **options) as b:
            print("size", b.view.size, "default", signal.getsignal(signal.SIGTERM) == signal.SIG_DFL)
            signal.signal(signal.SIGTERM, lambda *_: print("handled"))

asyncio.run(meet())
signal.raise_signal(signal.SIGTERM)
"""
MET = "size 2 default True\nhandled\n"
VIRTUAL = """
import grpc, rapid, rapid.testing

async def alone(network):
    async with rapid.Cluster(network.address()) as cluster:
        print("size", cluster.view.size)

async def escape(network):
    grpc.aio.insecure_channel("127.0.0.1:1")

for main in (alone, escape):
    try:
        rapid.testing.VirtualNetwork().run(main)
    except rapid.StateError as error:
        print(error)
"""


def run(change, program):
    done = run_python("-W", "error", "-c", f"{change}\n{program}", timeout=100)
    return done.stdout, done.stderr.splitlines()


@pytest.mark.parametrize(
    "change",
    [
        "import signal, sys; sys.modules['_signal'] = None",
        "import signal, types; signal._signal = types.SimpleNamespace(**vars(signal._signal))",
        "import signal; signal.signal = signal._signal.signal",
    ],
    ids=["no module", "another module", "no wrapper"],
)
def test_without_the_hooks_of_signal_members_run_and_leave_sigterm_to_the_program(change):
    output, (warning,) = run(change, MEMBERS)
    assert output == MET
    assert "will not leave at SIGTERM" in warning
    assert "_signal" in warning


def test_without_the_original_factories_of_grpc_members_use_the_public_ones():
    output, (warning,) = run("import grpc.aio; del grpc.aio._server.server, grpc.aio._channel", MEMBERS)
    assert output == MET
    assert "grpc.aio._server.server" in warning
    assert "grpc.aio._channel.secure_channel" in warning


def test_without_a_class_of_grpc_virtual_time_runs_and_refuses_the_others():
    change = "import grpc._server, sys; del grpc._server._Server; sys.modules['grpc._channel'] = None"
    output, (warning,) = run(change, VIRTUAL)
    assert output.startswith("size 1\na channel of grpc.aio needs the core of gRPC")
    assert "grpc._server._Server.start" in warning
    assert "grpc._channel" in warning
