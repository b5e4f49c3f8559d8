"""The manifest under Kubernetes' own controllers; run by `make kubernetes`.

The scenarios share one installation, and each leaves it as it found it. ``settle()`` checks that there has
only ever been one cluster id, that no shard had two workers at once, and that all pods become ready.
"""

from collections.abc import Iterator

import pytest

from .kubernetes.control_plane import PODS, Refused
from .kubernetes.installation import Installation, install
from .processes import wait_until

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]


class DurableVoters(Installation):
    dns_ttl = 5  # the default of CoreDNS; each replaced voter waits for the cache


@pytest.fixture(scope="module")
def applied(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installation]:
    with install(DurableVoters, tmp_path_factory.mktemp("kubernetes")) as installation:
        installation.settle()
        yield installation


@pytest.fixture
def cluster(applied: Installation) -> Iterator[Installation]:
    """The installation. No container may crash, fail a hook or outlast its grace period in a scenario."""
    before = applied.problems()
    yield applied
    assert applied.problems() == before, applied.describe()


def evict(cluster: Installation, name: str, *, dry_run: bool = False) -> bool:
    """Ask for an eviction, as the draining of a node does. Return whether the budget allows it."""
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    try:
        cluster.api.request("POST", f"{PODS}/{name}/eviction{'?dryRun=All' * dry_run}", eviction)
    except Refused as refusal:
        if refusal.status != 429:
            raise
        return False
    return True


def cut_off(cluster: Installation, name: str) -> None:
    """Disconnect a pod from all other pods until it is replaced, and wait until it is unready."""
    cluster.network.cut_off.add(cluster.pods()[name].address)

    def is_unready() -> bool:
        conditions = cluster.api.request("GET", f"{PODS}/{name}")["status"]["conditions"]
        return ("Ready", "False") in [(condition["type"], condition["status"]) for condition in conditions]

    wait_until(is_unready, cluster.describe)


def test_first_start(cluster: Installation) -> None:
    assert cluster.problems() == []
    claims = cluster.kubectl("get", "persistentvolumeclaims", "--output=name").split()
    assert claims == [f"persistentvolumeclaim/state-rapid-{number}" for number in range(3)]


def test_rollout_with_one_pod_unready(cluster: Installation) -> None:
    before = cluster.addresses()
    # the controller replaces rapid-0 last, so the other two are replaced while it is missing
    cut_off(cluster, "rapid-0")
    cluster.kubectl("rollout", "restart", "statefulset/rapid", "deployment/application")
    cluster.settle()
    assert not cluster.addresses() & before


def test_eviction(cluster: Installation) -> None:
    application = next(name for name in cluster.pods() if name.startswith("application"))
    evicted = {cluster.pods()[name].address for name in ("rapid-1", application)}
    cut_off(cluster, application)
    # an unready application pod does not use up the voters' budget, but an evicted voter does
    wait_until(lambda: evict(cluster, "rapid-1"), cluster.describe)
    assert not evict(cluster, "rapid-2", dry_run=True)
    assert evict(cluster, application)
    cluster.settle()
    assert not cluster.addresses() & evicted


@pytest.mark.parametrize("options", [(), ("--force", "--grace-period=0")], ids=["gracefully", "killed"])
def test_all_pods_deleted_at_once(cluster: Installation, options: tuple[str, ...]) -> None:
    before = cluster.addresses()
    cluster.kubectl("delete", "pods", "--all", "--wait=false", *options)
    cluster.settle()
    assert not cluster.addresses() & before


def test_scaling_from_3_to_5_to_3(cluster: Installation) -> None:
    cluster.kubectl("scale", "statefulset/rapid", "--replicas=5")
    cluster.settle(members=7)
    cluster.kubectl("scale", "statefulset/rapid", "--replicas=3")
    cluster.settle()
    # the two removed voters must not count any more: two of the remaining three are a majority
    cut_off(cluster, "rapid-2")
    survivor = cluster.pods()["rapid-0"]
    wait_until(lambda: survivor.health.get("size") == 4, cluster.describe)
    cluster.network.cut_off.clear()
    cluster.settle()
