"""What processes use according to /proc, and the traffic of the loopback device."""

import json
import os
import signal
import subprocess
import sys
from itertools import pairwise
from pathlib import Path

import pytest

from rapid._tools.bench.matrix import Matrix
from rapid._tools.bench.meter import measure
from rapid._tools.bench.namespaces import SHARED
from rapid._tools.bench.peers import Peer, build, named
from rapid._tools.bench.progress import Progress
from rapid._tools.bench.virtual import SIMULATED
from tests.support.processes import ROOT, run_python

pytestmark = pytest.mark.linux

BURN = "import os, time\nwhile time.process_time() < 0.2: pass\nos.write(1, b'x')\nos.read(0, 1)"
PARENT = f"import subprocess, sys\nsubprocess.run([sys.executable, '-c', {BURN!r}])"
DATAGRAMS = """
import json, socket
from rapid._tools.bench.meter import read_traffic
from rapid._tools.bench.namespaces import leave_network
network = leave_network()
before = read_traffic()
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as receiver:
    receiver.bind(("127.0.0.1", 0))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for _ in range(3):
            sender.sendto(b"x" * 100, receiver.getsockname())
after = read_traffic()
print(json.dumps([network, after.bytes - before.bytes, after.packets - before.packets]))
"""


def test_the_use_of_a_process_group_includes_its_children() -> None:
    with subprocess.Popen(
        [sys.executable, "-c", PARENT],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        start_new_session=True,
    ) as parent:
        assert parent.stdout is not None
        assert parent.stdout.read(1) == b"x"
        moment = measure("now", [parent.pid], memory=True)
        parent.communicate(b"x")
    assert list(moment.usage) == [parent.pid]
    used = moment.usage[parent.pid]
    assert used.user + used.system >= 0.2
    assert used.rss is not None
    assert used.pss is not None
    # two interpreters, which share pages
    assert 4_000_000 < used.pss < used.rss
    assert moment.busy is not None
    assert moment.busy >= 0.2


def test_memory_is_measured_only_on_demand() -> None:
    usage = measure("now", [os.getpgrp()]).usage[os.getpgrp()]
    assert (usage.rss, usage.pss) == (None, None)


def test_a_process_that_has_ended_is_left_out() -> None:
    with subprocess.Popen([sys.executable, "-c", ""], start_new_session=True) as process:
        process.wait()
        assert measure("now", [process.pid]).usage == {}


def test_each_ip_packet_on_loopback_counts_once() -> None:
    done = run_python("-c", DATAGRAMS, env={**os.environ, "PYTHONPATH": str(ROOT)})
    network, size, packets = json.loads(done.stdout)
    if network == SHARED:
        pytest.skip("this user may not make a network namespace here, so others' traffic counts too")
    # 20 bytes of IP and 8 of UDP around each
    assert (size, packets) == (3 * 128, 3)


def test_the_systems_take_turns_and_the_simulated_come_last() -> None:
    options = {"settle": 1.0, "fraction": 0.1}
    matrix = Matrix(["crash"], [named("rapid"), named("kinship")], [5, 9], [100], 2, options)
    runs = [(plan.system, plan.nodes, plan.number) for plan in matrix.plans()]
    assert runs == [
        ("rapid", 5, 1),
        ("kinship", 5, 1),
        ("kinship", 5, 2),
        ("rapid", 5, 2),
        ("rapid", 9, 1),
        ("kinship", 9, 1),
        ("kinship", 9, 2),
        ("rapid", 9, 2),
        (SIMULATED, 100, 1),
        (SIMULATED, 100, 2),
    ]


@pytest.mark.parametrize(
    ("script", "problem"),
    [
        ("echo install Go >&2; exit 3", "install Go"),
        ("echo no network >&2; exit 1", "its build failed with status 1: no network"),
        ("exit 1", "its build failed with status 1: no error message"),
    ],
)
def test_a_peer_that_cannot_be_built_is_reported_with_the_reason(
    script: str, problem: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Peer, "build_command", lambda self: ["sh", "-c", script])
    with Progress(1) as progress:
        assert build([named("memberlist")], progress) == {"memberlist": problem}


def test_the_meter_agrees_with_a_process_on_its_cpu_time_within_a_millisecond() -> None:
    program = """
import os, signal, time
for _ in range(5):
    end = time.process_time() + 0.002
    while time.process_time() < end: pass
    os.write(1, b"%f\\n" % time.process_time())
    os.kill(os.getpid(), signal.SIGSTOP)
os.write(1, b"%f\\n" % time.process_time())
"""
    command, measured = [sys.executable, "-c", program], []
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as child:
        for _ in range(5):
            os.waitpid(child.pid, os.WUNTRACED)
            used = measure("now", [child.pid]).usage[child.pid]
            measured.append(used.user + used.system)
            child.send_signal(signal.SIGCONT)
        stated = list(map(float, child.communicate()[0].split()))
    for (before, after), seconds in zip(pairwise(stated), measured, strict=True):
        assert before - 0.0005 <= seconds <= after + 0.0005
