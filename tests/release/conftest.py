import pytest

from scripts.releases import COMMITS, LAST
from scripts.uv import unpack


@pytest.fixture(scope="session")
def last_release(tmp_path_factory):
    """A folder with the files of the last release."""
    return unpack(COMMITS[LAST], tmp_path_factory.mktemp("release"))
