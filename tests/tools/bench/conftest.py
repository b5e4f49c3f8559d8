import pytest

from rapid._tools.bench.store import Store


@pytest.fixture
def store(tmp_path):
    with Store(tmp_path / "db") as store:
        yield store
