"""A method that the last release had fails with its upgrade step."""

import pytest

import rapid
import rapid.blocking
from rapid._base.removed import explain_removed


@pytest.fixture(params=[rapid.Cluster, rapid.blocking.Cluster], ids=["asyncio", "blocking"])
def cluster(request):
    return request.param("127.0.0.1:0")


def test_is_leader_names_the_singleton(cluster):
    with pytest.raises(AttributeError, match=r"is_leader.*rapid\.singleton"):
        cluster.is_leader()


@pytest.mark.parametrize("name", ["pick", "get", "keys", "values", "items"])
def test_an_old_way_to_get_an_object_names_use(cluster, name):
    with pytest.raises(AttributeError, match=rf"{name}.*pool\.use\(\)"):
        getattr(cluster.pool(str), name)()


def test_a_subscript_names_use(cluster):
    with pytest.raises(TypeError, match=r"pool\.use\(\)"):
        cluster.pool(str)["member"]


@pytest.mark.parametrize(("name", "missing"), [("typo", "typo"), ("broken", "inner")])
def test_other_errors_keep_their_names(name, missing):
    @explain_removed("step", "old")
    class Example:
        @property
        def broken(self):
            return self.inner

    with pytest.raises(AttributeError) as raised:
        getattr(Example(), name)
    assert raised.value.name == missing
