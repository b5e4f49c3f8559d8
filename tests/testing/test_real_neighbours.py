"""Code that knows nothing of virtual time: gRPC, the clocks of the module time, and pytest's log."""

import asyncio
import logging
import os
import queue
import re
import time
from contextvars import Context
from pathlib import Path
from time import monotonic as imported_clock

import pytest

import rapid
from rapid.testing import LeftSimulation, VirtualNetwork, virtual
from tests.support.processes import run_python

GRPC = """
import asyncio, socket, rapid.testing, grpc
from concurrent.futures import ThreadPoolExecutor
from grpc.aio import insecure_channel
from rapid.integrations.grpc_channel import FollowingChannel

own = socket.create_server(("127.0.0.1", 0))
at = f"127.0.0.1:{own.getsockname()[1]}"
direct = [("grpc.enable_http_proxy", 0)]

async def follow(network):
    async with FollowingChannel(await network.add(metadata={"grpc": at}), "grpc") as channel:
        await channel.unary_unary("/a/b")(b"", timeout=1)

async def clean_up():
    try:
        await asyncio.Future()
    finally:
        insecure_channel(at)

async def end_with_clean_up(network):
    network.spawn(network.address(), clean_up())
    await asyncio.sleep(1)

for main in (
    follow,
    lambda _: insecure_channel(at),
    lambda _: grpc.aio.secure_channel(at, grpc.local_channel_credentials()),
    lambda _: grpc.aio.server(),
    lambda _: grpc.aio.init_grpc_aio(),
    lambda _: grpc.server(ThreadPoolExecutor()).start(),
    lambda _: grpc.insecure_channel(at, direct).unary_unary("/a/b")(b"", timeout=1),
    lambda _: grpc.insecure_channel(at, direct).unary_unary("/a/b").future(b"", timeout=1),
    lambda _: grpc.insecure_channel(at, direct).unary_stream("/a/b")(b"", timeout=1),
):
    try:
        rapid.testing.VirtualNetwork().run(main)
    except rapid.testing.LeftSimulation as error:
        print("gRPC" in str(error))
rapid.testing.VirtualNetwork().run(end_with_clean_up)

async def really():
    async with rapid.Cluster("127.0.0.1:0") as a, rapid.Cluster("127.0.0.1:0", seeds=[a.endpoint]) as b:
        print(b.view.size)

asyncio.run(really())
"""
SHRUNK = """
import itertools, logging, rapid.testing

runs = itertools.count()

@rapid.testing.virtual
async def test_mine(network):
    logging.getLogger("mine").warning("logged in run %d", run := next(runs))
    print("printed in run", run)
    await network.start(1)
    faults = [rapid.testing.Fault("jump", "m1", at=at, seconds=1, amount=5) for at in (0, 2, 4)]
    struck = await network.inject_faults(6, faults=faults, recovery=0)
    assert faults[1] not in struck, f"failed in run {run} of {len(struck)} fault"
"""


def test_grpc_is_refused_and_works_in_real_time_afterwards():
    done = run_python("-c", GRPC)
    assert (done.stdout.split(), done.stderr) == (["True"] * 9 + ["2"], "")


@virtual(patch_time=True)
async def test_each_process_reads_the_clocks_of_its_own_host(network):
    async def read():
        assert time.monotonic() == imported_clock() == asyncio.get_running_loop().time()
        return time.time(), time.time_ns() / 1e9, time.monotonic(), time.monotonic_ns() / 1e9

    host = network.address()
    before = await read()
    assert before[0] == network.wall_clock().timestamp()
    network.jump(host, 100)
    await asyncio.sleep(30)
    for reading, passed in (read(), [30] * 4), (network.spawn(host, read()), [130, 130, 30, 30]):
        assert [b - a for a, b in zip(before, await reading, strict=True)] == pytest.approx(passed, abs=0.01)
    assert Context().run(time.time) != time.time()  # as another thread would
    with pytest.raises(queue.Empty):
        queue.Queue().get(timeout=0.001)


def test_the_clocks_are_real_without_the_option_and_after_a_failure():
    real, kept = (time.time, imported_clock), []

    async def sleep(network):
        kept.append(time.time)
        time.sleep(1)  # noqa: ASYNC251 - the blocking call is what is tested

    async def read(network):
        assert (time.time, imported_clock) == real
        assert time.time() <= kept[0]() <= time.time()

    with pytest.raises(LeftSimulation):
        VirtualNetwork(patch_time=True).run(sleep)
    VirtualNetwork().run(read)


@pytest.mark.slow
def test_pytest_shows_the_log_and_the_output_of_the_shrunk_run_alone(tmp_path):
    (tmp_path / "test_mine.py").write_text(SHRUNK)
    variables = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(Path(rapid.__file__).parents[1])}
    options = "-m", "pytest", "-p", "rapid.testing.fixtures", "--log-level=INFO"
    printed = run_python(*options, cwd=tmp_path, env=os.environ | variables, check=False).stdout
    run = re.search(r"failed in run (\d+) of 1 fault", printed)[1]
    assert re.findall(r"(?:printed|logged) in run (\d+)", printed) == [run, run]
    library = re.findall(r"^INFO +rapid.*", printed, re.MULTILINE)
    assert len(library) == len(set(library)) > 0


def test_a_file_gets_the_first_run_and_the_shrunk_one_and_earlier_records_stay(tmp_path, monkeypatch, caplog):
    handler = logging.FileHandler(tmp_path / "log")
    monkeypatch.setattr(logging.getLogger("mine"), "handlers", [handler])
    logging.getLogger("other").warning("earlier")
    exec(SHRUNK, module := {})
    with pytest.raises(AssertionError):
        module["test_mine"]()
    handler.close()
    last = f"logged in run {next(module['runs']) - 1}"
    assert (tmp_path / "log").read_text().splitlines() == ["logged in run 0", last]
    assert [one.message for one in caplog.records if one.name != "rapid"] == ["earlier", last]
