"""A wait that passes only because flap damping has extended it says so, and no other wait does."""

import re
import warnings

import pytest

from rapid.testing import virtual

from .test_random_faults import damp


@pytest.mark.first_case
@pytest.mark.parametrize("action", ["always", "error"])
@virtual
async def test_an_extended_wait_names_both_times_at_the_line_of_the_test(network, action):
    await damp(network)
    began = network.now
    with warnings.catch_warnings(record=True, action=action) as seen:
        await network.until(lambda: network.now > began + 2, timeout=3)
        assert not seen
        await network.until(lambda: network.now > began + 9, timeout=3)
    [warning] = seen
    assert (warning.category, warning.filename) == (RuntimeWarning, __file__)
    assert [float(one) for one in re.findall(r"([\d.]+) s\b", str(warning.message))] == pytest.approx(
        [3, 7], abs=0.2
    )


@virtual
async def test_an_extended_recovery_warns(network):
    await damp(network)
    with pytest.warns(RuntimeWarning, match="of 15 s") as seen:
        await network.inject_faults(1, faults=[], recovery=15)
    assert [warning.filename for warning in seen] == [__file__]


@virtual
async def test_a_wait_that_ends_late_for_another_reason_does_not_warn(network):
    await network.start(3)
    with warnings.catch_warnings(record=True, action="always") as seen:
        await network.until(lambda: True, timeout=0)
        await network.inject_faults(1, faults=[], recovery=0.5)  # the members must stay ready for longer
    assert not seen
