"""Helpers for the checks that start servers."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from tests.support import waiting
from tests.support.processes import started

# servers start slowly, and asking them is costly
wait_until = partial(waiting.wait_until, within=180, every=0.2)


@contextmanager
def running(command: list[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run a server for the duration of the block. It also ends if the calling thread is killed."""
    with log.open("ab") as output:
        streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
        with started("setpriv", "--pdeathsig=KILL", *command, **streams) as process:
            yield process
