"""The helpers fail when they must: a helper that cannot would silence every test that uses it."""

import subprocess
import sys

import pytest

from .processes import run_python, started, started_on_loop
from .waiting import until, wait_until

FOREVER = (sys.executable, "-c", "import time; time.sleep(1000)")


async def test_a_wait_returns_the_first_true_result():
    results = iter([None, [], "first", 0, "second"])

    async def ask():
        return next(results)

    assert await until(ask) == "first"
    assert wait_until(results.__next__) == "second"


async def test_a_wait_that_times_out_fails_with_its_description():
    with pytest.raises(AssertionError, match="the state"):
        await until(lambda: False, lambda: "the state", within=0.01)
    with pytest.raises(AssertionError, match="the state"):
        wait_until(lambda: False, "the state", within=0.01)


def test_a_failed_command_raises_and_shows_its_output():
    with pytest.raises(subprocess.CalledProcessError) as failed:
        run_python("-c", "raise SystemExit('why'.upper())")
    assert failed.value.__notes__ == ["WHY\n"]


async def test_no_process_outlives_its_block():
    with started(*FOREVER) as one:
        async with started_on_loop(*FOREVER) as other:
            assert (one.poll(), other.returncode) == (None, None)
    assert one.returncode
    assert other.returncode
