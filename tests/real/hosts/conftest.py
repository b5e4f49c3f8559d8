import os
import signal
from contextlib import closing, suppress
from pathlib import Path

import pytest

from tests.real.neighbours.catalogue import make_variables
from tests.support.processes import Programs


@pytest.fixture
def start(tmp_path):
    """Starts a command of the hosts' environment, and kills its process group at the end."""
    variables = make_variables("hosts", tmp_path)
    variables |= {"PYTHONPATH": str(Path(__file__).with_name("programs")), "PYTHONUNBUFFERED": "1"}
    with closing(Programs(tmp_path)) as programs:
        yield lambda command, **more: programs.start(*command.split(), env=variables | more, process_group=0)
        for program in programs:
            with suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)
