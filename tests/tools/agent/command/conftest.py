import sys

import pytest

from tests.support.processes import Programs


@pytest.fixture
def programs(tmp_path):
    if sys.platform != "linux":
        pytest.skip("the tests read /proc")
    started = Programs(tmp_path)
    yield started
    started.close()
