"""Runs tooz's own tests against the example driver and three voters: make tooz."""

import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from xml.etree import ElementTree

from tests.support.ports import free_endpoints

SUITES = ("tooz.tests.test_coordination::TestAPI", "tooz.tests.test_partitioner::TestPartitioner")
LEAST = 77
"""The other tests skip themselves: they need heartbeats, breaking a lock, or another driver."""


def main():
    seeds = free_endpoints(3)
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        voters = []
        for listen in seeds:
            command = [sys.executable, "-m", "rapid_tooz", listen, *seeds]
            voters.append(stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True)))
            stack.callback(voters[-1].kill)
        # on a busy machine the first test would otherwise give up joining before they listen
        if not all(voter.stdout.readline() for voter in voters):
            return "a voter has not started"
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
