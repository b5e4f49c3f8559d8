"""The application's thread and the member's thread may both be the first to need calls."""

from tests.support.processes import run_python

RACE = """
import importlib, threading
from importlib.machinery import SourceFileLoader
import rapid._member.runtime.member_run

CALLS = "rapid._member.transport.calls"
member = threading.Thread(target=importlib.import_module, args=["rapid._member.runtime.services.relay"])

def create_module(loader, spec):
    if spec.name == CALLS and member.ident is None:
        member.start()
        member.join(1)  # it runs until it needs the package, which this thread has locked

SourceFileLoader.create_module = create_module
importlib.import_module(CALLS)
member.join()
"""


def test_a_block_starts_while_the_member_finds_locks_in_its_first_view():
    done = run_python("-c", RACE, check=False)
    assert (done.returncode, done.stderr) == (0, "")
