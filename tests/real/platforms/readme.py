"""The README's programs, as processes."""

import re
import subprocess
import sys
from contextlib import contextmanager

from tests.support.processes import ROOT, started

README = (ROOT / "README.md").read_text(encoding="utf-8")
WATCH = re.search(r"```python\n(.*?)```", README, re.DOTALL)[1]


@contextmanager
def running(program, *arguments, python=(sys.executable,)):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with started(*python, "-c", program, *map(str, arguments), text=True, **pipes) as process:
        yield process


def read_until(process, pattern):
    """Return the match in the next line of output that has one."""
    lines = []
    for line in process.stdout:
        if found := re.search(pattern, line):
            return found
        lines.append(line)
    raise AssertionError(f"it has ended without {pattern!r}:\n{''.join(lines)}")


def read_view(process, addresses):
    """Wait until the first program prints a view of exactly these members, and return its number."""
    return read_until(process, rf"^view (\d+): {' '.join(sorted(addresses))}$")[1]
