"""Members on Linux and under Wine form one cluster."""

import os
import shlex
import signal

import pytest

import rapid
from rapid import blocking
from tests.support.ports import free_endpoints

from .readme import WATCH, read_until, read_view, running

WINDOWS = shlex.split(os.environ.get("WINDOWS_PYTHON", ""))
pytestmark = pytest.mark.skipif(not WINDOWS, reason="needs Wine: make windows")
SECRET = "0f3b9c1e7a5d42868be1c07d93f6a254c4d1"
HOLDER = f"""
import sys, rapid, rapid.blocking as blocking
with blocking.Cluster("127.0.0.1:0", seeds=sys.argv[1:], tls=rapid.TLS.from_secret({SECRET!r})) as cluster:
    with blocking.messages(cluster, "echo", handle=lambda *given: sys.platform.encode()):
        with blocking.locks(cluster) as locks, locks.hold("cart"):
            print("held by", cluster.endpoint, "owner", cluster.view.ring().owner("é").endpoint, flush=True)
            input()
"""


def test_linux_joins_the_first_program_which_leaves_at_ctrl_c():
    (address,) = free_endpoints(1)
    with running(WATCH, address, python=WINDOWS) as windows:
        read_view(windows, [address])
        with blocking.Cluster("127.0.0.1:0", seeds=[address]) as linux:
            assert int(read_view(windows, [address, str(linux.endpoint)])) == linux.view.version
            windows.send_signal(signal.SIGINT)  # Wine turns it into the console's event
            read_until(windows, "^interrupted")
            # one of two has no quorum, unless the other has left
            linux.wait_for(predicate=lambda view: view.size == 1, timeout=60)


def test_calls_and_locks_cross_the_systems_under_tls():
    with (
        blocking.Cluster("127.0.0.1:0", tls=rapid.TLS.from_secret(SECRET)) as first,
        blocking.Cluster("127.0.0.1:0", seeds=[first.endpoint], tls=rapid.TLS.from_secret(SECRET)),
        blocking.locks(first) as locks,
        blocking.messages(first, "echo") as messages,
        running(HOLDER, first.endpoint, python=WINDOWS) as windows,
    ):
        address, owner = read_until(windows, r"held by (\S+) owner (\S+)").groups()
        assert str(first.wait_for(3).ring().owner("é").endpoint) == owner
        assert messages.call(address, b"", timeout=60) == b"win32"
        with locks.try_hold("cart") as held:
            assert held is None
        windows.kill()
        with locks.hold("cart"):
            assert first.view.size == 2
