import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from rapid._tools.bench.network import obstacle

from .lab import Lab, open_lab


@pytest.fixture
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """New hosts. A test fails if it leaves anything on them."""
    assert "OPENSSH" in os.environ, "run these tests with: make many-hosts"
    assert (reason := obstacle()) is None, reason
    directory = tmp_path_factory.mktemp("lab")
    try:
        with open_lab(directory, Path(os.environ["OPENSSH"])) as lab:
            yield lab
            lab.assert_clean()
    finally:
        shutil.rmtree(directory)
