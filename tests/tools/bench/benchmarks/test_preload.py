"""The benchmark of ``rapid.preload()`` measures two different starts."""

import pytest

from benchmarks.preload import measure


@pytest.mark.slow
@pytest.mark.linux
def test_a_preloaded_worker_shares_more_of_its_memory():
    assert 0 < measure("preloaded").values["private_mb"] < 0.8 * measure("plain").values["private_mb"]
