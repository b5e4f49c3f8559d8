"""The image's commands end at a SIGTERM during their start, although the kernel spares PID 1."""

import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.real.processes.test_admin import in_namespaces
from tests.support.processes import ROOT, run_command, started
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.web, pytest.mark.linux]

ENTRYPOINT = json.loads(re.search(r"(?m)^ENTRYPOINT (.*)", (ROOT / "deploy/Containerfile").read_text())[1])
COMMANDS = [
    yaml.safe_load(found)
    for path in sorted((ROOT / "deploy").rglob("*.yaml"))
    for found in re.findall(r"(?m)^ +(?:command|entrypoint): (\[.*/opt/example.*)", path.read_text())
]
ENVIRONMENT = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}


@pytest.mark.parametrize("command", [ENTRYPOINT, *COMMANDS], ids=" ".join)
def test_a_sigterm_before_the_first_import_ends_the_container(command, tmp_path):
    (tmp_path / "sitecustomize.py").write_text("import time; print(flush=True); time.sleep(600)")
    environment = ENVIRONMENT | {"PYTHONPATH": str(tmp_path)}
    with started(*in_namespaces(*command), env=environment, stdout=subprocess.PIPE) as outside:
        assert outside.stdout.readline()
        first = Path(f"/proc/{outside.pid}/task/{outside.pid}/children").read_text()
        os.kill(int(first), signal.SIGTERM)
        wait_until(lambda: outside.poll() is not None)
    assert outside.returncode == 128 + signal.SIGTERM


def test_the_agent_outlasts_a_hook_that_has_told_it_to_leave():
    script = """
        ip link set lo up
        (
            until rapid members --admin=7480 >/dev/null 2>&1; do :; done
            rapid leave --admin=7480 && sleep 1 && echo hook ended
        ) &
        exec "$@" agent --listen=127.0.0.1:0 --admin=7480
    """
    done = run_command(*in_namespaces("sh", "-c", script, "sh", *ENTRYPOINT), env=ENVIRONMENT, timeout=100)
    assert "hook ended" in done.stdout
