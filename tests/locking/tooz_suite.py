"""Runs tooz's own tests against the example driver and three voters: make tooz."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from xml.etree import ElementTree

SUITES = ("tooz.tests.test_coordination::TestAPI", "tooz.tests.test_partitioner::TestPartitioner")
LEAST = 77
"""The other tests skip themselves: they need heartbeats, breaking a lock, or another driver."""


def find_addresses(count):
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{one.getsockname()[1]}" for one in sockets]


def main():
    seeds = find_addresses(3)
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        for listen in seeds:
            voter = stack.enter_context(
                subprocess.Popen([sys.executable, "-m", "rapid_tooz", listen, *seeds])
            )
            stack.callback(voter.kill)
        options = [
            "--quiet",
            "-rs",
            "--config-file",
            os.devnull,
            "--rootdir",
            folder,
            "--junitxml",
            "result.xml",
        ]
        status = subprocess.call(
            [sys.executable, "-m", "pytest", *options, "--pyargs", *SUITES, *sys.argv[1:]],
            cwd=folder,
            env=os.environ
            | {"TOOZ_TEST_URL": f"rapid://{','.join(seeds)}", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        )
        passed = sum(len(case) == 0 for case in ElementTree.parse(f"{folder}/result.xml").iter("testcase"))
    return status or (passed < LEAST and f"{passed} tests passed, and at least {LEAST} must") or 0


if __name__ == "__main__":
    sys.exit(main())
