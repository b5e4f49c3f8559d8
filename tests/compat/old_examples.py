"""The example programs of a release start, work and end. ``behaviour.py`` copies this into its tests."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
PROGRAMS = {
    "follow_views.py": ("examples/follow_views.py 127.0.0.1:0", "view"),
    "placement": ("-m examples.placement {folder}/placement.sqlite 127.0.0.1:0", "as of view"),
}
"""The arguments of each example, and what it prints once it works. The releases test the other examples."""


@pytest.mark.parametrize("name", PROGRAMS)
def test_an_example_works_and_ends_at_ctrl_c(name, tmp_path):
    arguments, sign = PROGRAMS[name]
    command = [sys.executable, "-u", *(each.format(folder=tmp_path) for each in arguments.split())]
    with subprocess.Popen(
        command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            printed = ""
            while sign not in printed.lower():
                printed += (line := process.stdout.readline())
                assert line, f"it ended after printing: {printed}"
            process.send_signal(signal.SIGINT)
            printed += process.communicate(timeout=60)[0]
        finally:
            process.kill()
    assert process.returncode == 0, printed
    assert "Traceback" not in printed
