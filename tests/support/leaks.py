"""Closes the members that a failed test leaves running: their logs and warnings would fail later tests.

A test that passes must close its own, and the warning about a dropped ``Cluster`` enforces that.
"""

import pytest

from rapid._base.concurrency.waiting import wait_for_all
from rapid._base.log import flush
from rapid._member.process import process_exit, sigterm

from .waiting import WITHIN

_FAILURE = pytest.StashKey[pytest.ExceptionInfo]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    if call.excinfo is not None:
        item.stash[_FAILURE] = call.excinfo  # its frames keep each Cluster from warning before it is closed
    return (yield)


@pytest.fixture(autouse=True)
def _members_end_with_a_failed_test(request):
    earlier = set(process_exit._members)
    yield
    if _FAILURE in request.node.stash:
        # those in virtual time end with their network
        left = [one for one in process_exit._members - earlier if not one.environment.is_virtual]
        assert wait_for_all([one.stop() for one in left], WITHIN), "the failed test's members do not end"
        sigterm.restore_default()
        flush()
