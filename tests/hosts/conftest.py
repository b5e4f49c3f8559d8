import os
import signal
from contextlib import closing, suppress
from pathlib import Path

import pytest

from tests.support.processes import Programs

from .__main__ import ENVIRONMENT


@pytest.fixture
def start(tmp_path):
    """Starts a command of the hosts' environment, and kills its process group at the end."""
    # nothing is inherited: a developer's variables may name a real collector
    variables = {
        "PATH": f"{ENVIRONMENT}/bin:{os.defpath}",
        "HOME": str(tmp_path),
        "PYTHONPATH": str(Path(__file__).with_name("programs")),
        "PYTHONFAULTHANDLER": "1",
        "PYTHONUNBUFFERED": "1",
    }
    with closing(Programs(tmp_path)) as programs:
        yield lambda command, **more: programs.start(*command.split(), env=variables | more, process_group=0)
        for program in programs:
            with suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)
