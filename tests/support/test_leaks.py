"""The members of a failed test do not outlive it."""

import pytest

from .processes import ROOT, run_python

TESTS = """
import asyncio, gc, socket
import pytest, rapid
from rapid import blocking

ports = []

@pytest.fixture(scope="module")
def shared():
    with blocking.Cluster("127.0.0.1:0") as member:
        yield member

def test_fails(shared):
    asyncio.run((member := rapid.Cluster("127.0.0.1:0")).start())
    ports.append(member.endpoint.port)
    assert False

def test_skips():
    (member := blocking.Cluster("127.0.0.1:0")).start()
    ports.append(member.endpoint.port)
    pytest.skip()

def test_later(shared):
    gc.collect()
    assert shared.status.state == "healthy"
    assert len(ports) == 2
    for port in ports:
        with pytest.raises(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port)):
            pass
"""


@pytest.mark.slow
def test_a_later_test_meets_no_member_of_a_failed_one(tmp_path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "test_leaky.py").write_text(TESTS)
    (tmp_path / "pytest.ini").write_text("[pytest]\nfilterwarnings = error")
    done = run_python("-m", "pytest", "-p", "tests.support.leaks", tmp_path, cwd=ROOT, check=False)
    assert "1 failed, 1 passed, 1 skipped in" in done.stdout, done.stdout + done.stderr
    assert "::test_fails" in done.stdout
    assert "was not closed" not in done.stderr
