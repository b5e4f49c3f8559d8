"""Ctrl-C ends each kind of wait, and the member leaves."""

from tests.support.processes import ROOT, run_python


def test_ctrl_c_ends_each_wait():
    done = run_python("-m", "tests.real.platforms.interrupted", cwd=ROOT)
    assert done.stdout.split() == [
        *("after-leave", "async-views", "start", "wait_for", "changes", "ring_changes"),
        *("hold", "call", "gather", "views"),
    ]
